//! Readers copy imports from our code and pages, so only `tests/released` uses the hidden paths of
//! 0.1.3.

use std::fs;
use std::path::Path;

use testkit::repository;

/// The aliases at the end of the re-exports in `runtime/src/lib.rs`. That list never grows.
const HIDDEN: &str = "BlockingClient BlockingGuard BlockingRequest ClientSettings ClientStats \
    Credentials DetachedLock Finish ForcedUnlock GuardScope Instrumented Job Leader LeaderState \
    LeaderWatch LocalLocks LocalWait LockClientBuilder LockFormat LockHolder LockKind LockOptions \
    LockOwner LockPages LockScope LockStats LockStatus MemoryStore OnLost QuorumNode Release Term \
    Tick TickOutcome UnlockTarget WorkOutput cluster costs finish servers stores topologies";

/// `compatibility.md` shows an old path as an example.
const SKIPPED: [&str; 3] = ["tests/released", "runtime/docs/compatibility.md", "target"];

#[test]
fn only_released_programs_use_hidden_paths() {
    let mut found = Vec::new();
    for folder in ["examples", "macros", "runtime", "tests"] {
        search(&repository().join(folder), &mut found);
    }
    assert!(found.is_empty(), "import these from their modules:\n{}", found.join("\n"));
}

#[test]
fn hidden_names_are_found_only_at_the_root() {
    let code = "use root::{jobs::{Job, Tick}, LockKey, Term}; root::finish(root::tasks::finish)";

    assert_eq!(hidden_names(code, "root::"), ["Term", "finish"]);
}

fn search(path: &Path, found: &mut Vec<String>) {
    if SKIPPED.iter().any(|skipped| path.ends_with(skipped)) {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            search(&entry.unwrap().path(), found);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs" || extension == "md") {
        let text = fs::read_to_string(path).unwrap();
        let mut names = hidden_names(&text, "distlock::");
        if path.starts_with(repository().join("runtime/src")) {
            names.extend(hidden_names(&text, "crate::"));
        }
        found.extend(names.iter().map(|name| format!("{}: {name}", path.display())));
    }
}

/// The hidden names that directly follow `root`, alone or in braces.
fn hidden_names<'a>(text: &'a str, root: &str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for rest in text.split(root).skip(1) {
        let mut depth = 0;
        names.push(first_word(rest));
        for (at, character) in rest.char_indices() {
            match character {
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }
            if depth <= 0 {
                break;
            }
            if depth == 1 && matches!(character, '{' | ',') {
                names.push(first_word(rest[at + 1..].trim_start()));
            }
        }
    }
    names.retain(|name| HIDDEN.split(' ').any(|hidden| hidden == *name));
    names
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}
