//! Tools for code coverage count the lines of a locked function.

use std::collections::BTreeSet;
use std::env::consts::DLL_EXTENSION;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Each line that calls `counted` must get a counter.
const PROGRAM: &str = r#"
use pedantic_prelude::{LockError, distlock, distributed_lock};
use std::hint::black_box as counted;

#[distributed_lock(key = "a", crate = distlock)]
pub async fn ordinary(id: u8) -> Result<u8, LockError> {
    counted(Ok(id))
}

#[distributed_lock(key = "a", crate = distlock, guard = held)]
pub async fn with_guard() -> Result<bool, LockError> {
    counted(Ok(held.is_lost()))
}

#[distributed_lock(key = "a", crate = distlock)]
pub async fn with_pattern((id, _): (u8, u8)) -> Result<u8, LockError> {
    counted(Ok(id))
}
"#;

#[test]
fn lines_are_counted_with_a_guard_or_a_pattern() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("program.rs");
    fs::write(&program, PROGRAM).unwrap();
    let (prelude, folders) = prelude_and_library_folders();

    // The MIR lists the regions that have counters, so the test needs none of LLVM's tools.
    let output = Command::new("rustc")
        .args(["--edition=2021", "--crate-type=lib", "-Cinstrument-coverage", "--emit=mir"])
        .arg(format!("--out-dir={}", folder.path().display()))
        .args(folders.iter().map(|folder| format!("-Ldependency={}", folder.display())))
        .arg(format!("--extern=pedantic_prelude={}", prelude.display()))
        .arg(&program)
        .output()
        .unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mir = fs::read_to_string(program.with_extension("mir")).unwrap();
    let regions: Vec<_> = mir.lines().filter(|line| line.contains("coverage Code")).collect();
    for (number, _) in (1..).zip(PROGRAM.lines()).filter(|(_, line)| line.contains("counted(")) {
        let place = format!("program.rs:{number}:");
        assert!(regions.iter().any(|region| region.contains(&place)), "{place} {regions:#?}");
    }
}

/// The latest build of a crate that re-exports distlock, and the folders that may have its dependencies.
/// Unlike a build of distlock itself, that crate always has the macros.
///
/// Cargo does not promise where it puts libraries, so this searches ever wider around the test's program.
/// Asking cargo would build everything again unless we knew the flags of this run.
fn prelude_and_library_folders() -> (PathBuf, BTreeSet<PathBuf>) {
    let this_test = env::current_exe().unwrap();
    let inside_build = |folder: &&Path| !testkit::repository().starts_with(folder);
    let found = this_test.ancestors().skip(1).take_while(inside_build).find_map(|folder| {
        let libraries = libraries_below(folder);
        let preludes =
            libraries.iter().filter(|file| file.to_string_lossy().contains("libpedantic_prelude-"));
        let newest = preludes.max_by_key(|file| file.metadata().unwrap().modified().unwrap())?;
        let folders = libraries.iter().map(|file| file.parent().unwrap().to_owned());
        Some((newest.clone(), folders.collect()))
    });
    found.expect("cargo has built pedantic-prelude, a dependency of this test")
}

fn libraries_below(folder: &Path) -> Vec<PathBuf> {
    let mut libraries = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            libraries.extend(libraries_below(&path));
        } else if path.extension().is_some_and(|it| it == "rlib" || it == DLL_EXTENSION) {
            libraries.push(path);
        }
    }
    libraries
}
