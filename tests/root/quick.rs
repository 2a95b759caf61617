//! Makes `cargo test` at the root of the repository run the quick tests, through `tests/run`.
//!
//! The packages with tests cannot be `default-members`. Cargo unifies the features of those, so the
//! first `cargo run --example oversell` would build the driver of every store.

use std::env;
use std::process::{Command, ExitCode};

use distlock::LockClient;

fn main() -> ExitCode {
    if is_built_with_the_other_tests() {
        eprintln!(
            "skipped: this build has the features of --workspace, where cargo runs the tests"
        );
        return ExitCode::SUCCESS;
    }
    if !cfg!(unix) {
        eprintln!("the tests need Unix signals and redis-server: on Windows, run them in WSL");
        return ExitCode::FAILURE;
    }
    let mut run = Command::new("tests/run");
    run.args(["--no-install", "--"]).args(env::args_os().skip(1));
    // Cargo has set these for this program. Build scripts that watch them would run again.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            run.env_remove(name);
        }
    }
    let status = run.status().expect("cargo starts this program at the root of the repository");
    if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Cargo does not tell a test about `--workspace`, but the features show it: the test kit enables
/// ZooKeeper, and no example does. `build` does not connect.
fn is_built_with_the_other_tests() -> bool {
    LockClient::builder().url("zookeeper://unused.invalid/locks").build().is_ok()
}
