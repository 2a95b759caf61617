//! Cargo takes a patch release without asking, so whoever could build the release before it must be
//! able to build it too.

use std::process::Command;

use toml::Table;

use crate::common::RELEASE;

#[test]
fn patch_release_does_not_raise_the_minimum_version_of_rust() {
    let mut git = Command::new("git");
    git.current_dir(testkit::repository()).args(["show", &format!("{}:Cargo.toml", *RELEASE)]);
    let output = git.output().unwrap();
    assert!(output.status.success(), "{git:?}: {}", String::from_utf8_lossy(&output.stderr));
    let manifest: Table = toml::from_slice(&output.stdout).unwrap();
    let released = |field: &str| numbers(manifest["workspace"]["package"][field].as_str().unwrap());

    let is_patch = numbers(env!("CARGO_PKG_VERSION"))[..2] == released("version")[..2];
    let needs_newer_rust = numbers(env!("CARGO_PKG_RUST_VERSION")) > released("rust-version");

    assert!(!(is_patch && needs_newer_rust), "a newer `rust-version` needs a minor release");
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map(|number| number.parse().unwrap()).collect()
}
