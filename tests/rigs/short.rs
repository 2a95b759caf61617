//! The drill and the soak, for as long as a test may take. `.ci/run drill soak` runs the long forms.

use std::process::Command;

#[test]
fn everything_breaks_and_the_lock_holds() {
    run(env!("CARGO_BIN_EXE_drill"), &["--seed", "1", "--minutes", "0.9"]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "locks in files need Linux")]
fn another_store_than_redis_holds_as_well() {
    run(env!("CARGO_BIN_EXE_drill"), &["--store", "file", "--seed", "1", "--minutes", "0.1"]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn everything_returns_to_where_it_was() {
    run(env!("CARGO_BIN_EXE_soak"), &["20_000", "0.1"]);
}

fn run(rig: &str, arguments: &[&str]) {
    let output = Command::new(rig).args(arguments).output().unwrap();
    let [said, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{said}{errors}");
}
