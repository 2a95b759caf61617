//! Programs that cargo builds for a test.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::machine::remove_variables;

/// The root of the repository.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the kit is in tests/kit")
}

/// A command that runs the example `name`, as `cargo run --example` would.
pub fn example(name: &str) -> Command {
    // The flags of `tests/run --all`, so that the library is not built again with other features.
    Command::new(built(repository(), &["--workspace", "--all-features", "--example", name]))
}

/// Runs `cargo build` in `folder`, and returns the program that it has built.
pub fn built(folder: &Path, arguments: &[&str]) -> PathBuf {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--quiet", "--message-format", "json-render-diagnostics"]).args(arguments);
    // Cargo has set these for the test. Build scripts that watch them would run again.
    remove_variables(&mut cargo, "CARGO_PKG_");
    remove_variables(&mut cargo, "CARGO_MANIFEST_");
    let output = cargo.current_dir(folder).stderr(Stdio::inherit()).output();
    let output = output.expect("cargo is installed");
    assert!(output.status.success(), "{cargo:?} failed");
    let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let mut programs = messages.filter_map(|message| {
        message.expect("cargo writes JSON")["executable"].as_str().map(PathBuf::from)
    });
    programs.next().expect("cargo names what it has built")
}
