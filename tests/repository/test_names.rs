//! `tests/run --store` selects tests by name, so a test that needs a store must name it.

use std::fs;
use std::path::Path;

use testkit::repository;

#[test]
fn test_that_needs_a_store_has_it_in_its_name() {
    let mut tests = Vec::new();
    for program in ["attribute", "behaviour", "layer", "secrets", "telemetry"] {
        collect(&Path::new("tests").join(program), &mut tests);
    }
    assert!(!tests.is_empty(), "no test is marked as needing a store");

    tests.retain(|(store, name)| !name.contains(store));

    assert!(tests.is_empty(), "add the store to these names: {tests:#?}");
}

/// Adds each test under `path` that is ignored without a store: that store, and the test's full name.
fn collect(path: &Path, tests: &mut Vec<(&'static str, String)>) {
    let absolute = repository().join(path);
    if absolute.is_dir() {
        for entry in fs::read_dir(absolute).unwrap() {
            collect(&path.join(entry.unwrap().file_name()), tests);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let text = fs::read_to_string(absolute).unwrap();
        for store in ["etcd", "mysql", "postgres", "zookeeper"] {
            for (mark, _) in text.match_indices(&format!("ignore = \"needs --features {store}")) {
                let (before, after) = text.split_at(mark);
                let module = open_module(before).unwrap_or_default();
                let function = after.split_once("fn ").unwrap().1.split_once('(').unwrap().0;
                tests.push((store, format!("{} {module} {function}", path.display())));
            }
        }
    }
}

/// The inline module that is still open at the end of `code`.
fn open_module(code: &str) -> Option<&str> {
    let mut lines = code.lines().rev().take_while(|line| *line != "}");
    lines.find_map(|line| line.strip_prefix("mod ")?.strip_suffix(" {"))
}
