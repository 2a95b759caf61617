//! Compiles code as a user's crate of edition 2021.
//!
//! rustc gets the libraries that the workspace has built, so a missing Cargo feature goes unnoticed.

use std::collections::BTreeSet;
use std::env::consts::DLL_EXTENSION;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::{env, fs};

use serde_json::Value;
use tempfile::TempDir;
use testkit::repository;

pub(crate) struct UserCrate {
    folder: TempDir,
    rustc: Command,
}

impl UserCrate {
    pub(crate) fn new<'a>(code: &str, dependencies: impl IntoIterator<Item = &'a str>) -> Self {
        static ARTIFACTS: LazyLock<Vec<Value>> = LazyLock::new(artifacts);
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("user.rs"), code).unwrap();
        let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.args(["--edition=2021", "--allow=dead_code"]);
        rustc.arg(folder.path().join("user.rs")).arg("--out-dir").arg(folder.path());
        for name in dependencies.into_iter().map(|name| name.replace('-', "_")) {
            let named: Vec<_> =
                ARTIFACTS.iter().filter(|it| it["target"]["name"] == name).collect();
            assert_eq!(named.len(), 1, "expected one build of {name}: {named:?}");
            rustc.args(files(named).map(|file| format!("--extern={name}={}", file.display())));
        }
        // Cargo may give each library a folder of its own.
        let folders: BTreeSet<_> = files(&*ARTIFACTS).filter_map(Path::parent).collect();
        rustc.args(folders.iter().map(|folder| format!("-Ldependency={}", folder.display())));
        Self { folder, rustc }
    }

    /// Caps the lints, as Cargo does for a dependency from a registry or from git.
    pub(crate) fn like_a_dependency(mut self) -> Self {
        self.rustc.arg("--cap-lints=allow");
        self
    }

    /// Type-checks the crate. Both outcomes contain the compiler's messages.
    pub(crate) fn check(mut self, flags: &[&str]) -> Result<String, String> {
        messages(self.rustc.args(["--crate-type=lib", "--emit=metadata"]).args(flags))
    }

    /// Builds the crate as a program, and runs it.
    pub(crate) fn run(mut self) -> Result<String, String> {
        messages(&mut self.rustc)?;
        messages(&mut Command::new(self.folder.path().join("user")))
    }
}

fn messages(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let messages = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(messages) } else { Err(messages) }
}

/// What cargo reports about the dependencies of this package, which `tests/run --all` has built.
fn artifacts() -> Vec<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    // Not this program, which cargo could replace while other tests start it as their child.
    cargo.args(["test", "--no-run", "--workspace", "--all-features", "--test=examples"]);
    cargo.args(["--quiet", "--message-format=json-render-diagnostics"]);
    // Cargo has set these for the test. Build scripts that watch them would run again.
    testkit::remove_variables(&mut cargo, "CARGO_PKG_");
    testkit::remove_variables(&mut cargo, "CARGO_MANIFEST_");
    let output = cargo.current_dir(repository()).stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "{cargo:?} failed");
    serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect()
}

/// The libraries that cargo has built for `artifacts`.
fn files<'a>(artifacts: impl IntoIterator<Item = &'a Value>) -> impl Iterator<Item = &'a Path> {
    let files = artifacts.into_iter().filter_map(|artifact| artifact["filenames"].as_array());
    let files = files.flatten().map(|file| Path::new(file.as_str().unwrap()));
    files.filter(|file| {
        file.extension().is_some_and(|it| it == "rlib" || it == "rmeta" || it == DLL_EXTENSION)
    })
}
