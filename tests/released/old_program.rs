//! The players, built with the released libraries.
//!
//! `042f75a/` has the first release's source (`git archive 042f75a macros runtime`); that of the second
//! comes from the git history. Both are built with the second's lockfile, which has every dependency of
//! the first in the same version, so that they stay what their users run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// `player.rs` with the library of the first release, built at its first use.
pub(crate) fn program() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| build("player-042f75a"));
    &PROGRAM
}

/// `every_store/player.rs` with the library of the second release, built at its first use.
pub(crate) fn second_program() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| build("player-f21f01e"));
    &PROGRAM
}

fn build(program: &str) -> PathBuf {
    static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("released");
        put_together(&folder);
        folder
    });
    // If this fails: a player and what it uses of the kit must compile with its released library, too.
    // Not `--locked`: cargo adds the players to the lockfile, and keeps the versions that are there.
    testkit::built(&FOLDER, &["--target-dir", "target", "--bin", program])
}

/// Puts the sources together. What is there already stays untouched, so that nothing is built twice.
fn put_together(folder: &Path) {
    let tests = testkit::repository().join("tests");
    let released = tests.join("released");
    fs::create_dir_all(folder.join("src/support")).expect("a folder of our own");
    fill_once(&folder.join("042f75a"), |into| {
        untar(&released.join("042f75a/library.tar.gz"), into);
    });
    fill_once(&folder.join("f21f01e"), check_out_second);
    if !folder.join("Cargo.lock").exists() {
        copy(&folder.join("f21f01e/Cargo.lock"), &folder.join("Cargo.lock"));
    }
    for (from, to) in [
        (released.join("042f75a/Cargo.toml"), "042f75a/Cargo.toml"),
        (released.join("players/Cargo.toml"), "Cargo.toml"),
        (released.join("players/042f75a.rs"), "src/042f75a.rs"),
        (released.join("players/f21f01e.rs"), "src/f21f01e.rs"),
        (released.join("players/support.rs"), "src/support.rs"),
        (released.join("player.rs"), "src/player.rs"),
        (released.join("every_store/player.rs"), "src/store_player.rs"),
        (tests.join("kit/src/process.rs"), "src/support/process.rs"),
        (tests.join("kit/src/witness.rs"), "src/support/witness.rs"),
    ] {
        copy(&from, &folder.join(to));
    }
}

/// Makes `folder` unless it is there. An interrupted run leaves no half of it.
fn fill_once(folder: &Path, fill: impl FnOnce(&Path)) {
    if !folder.exists() {
        let filled = tempfile::tempdir_in(folder.parent().expect("in the target folder"));
        let filled = filled.expect("a folder of our own");
        fill(filled.path());
        fs::rename(filled.keep(), folder).expect("a folder of our own");
    }
}

fn check_out_second(into: &Path) {
    let archive = tempfile::NamedTempFile::new().expect("a file of our own");
    let mut git = Command::new("git");
    git.current_dir(testkit::repository()).arg("archive").arg("--output").arg(archive.path());
    git.args([SECOND, "Cargo.toml", "Cargo.lock", "macros", "runtime"]);
    let output = git.output().expect("git is installed");
    assert!(
        output.status.success(),
        "these tests build commit {SECOND}, so they need a clone with its history: in a shallow one, \
         run `git fetch --unshallow`. git says: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    untar(archive.path(), into);

    let manifest = fs::read_to_string(into.join("Cargo.toml")).expect("it was unpacked");
    // The root package has the tests and examples, which were left out.
    let (workspace, _) = manifest.split_once("\n[package]").expect("the manifest of that commit");
    // Both commits say 0.1.0, and a lockfile cannot have two local packages of one name and version.
    let workspace = workspace.replace("\nversion = \"0.1.0\"", "\nversion = \"0.1.0+f21f01e\"");
    fs::write(into.join("Cargo.toml"), workspace).expect("a folder of our own");
}

fn untar(archive: &Path, into: &Path) {
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(archive).arg("-C").arg(into);
    assert!(tar.status().expect("tar is installed").success(), "{tar:?} failed");
}

fn copy(from: &Path, to: &Path) {
    let text = fs::read(from).unwrap_or_else(|error| panic!("{}: {error}", from.display()));
    if !fs::read(to).is_ok_and(|there| there == text) {
        fs::write(to, text).expect("a folder of our own");
    }
}

const SECOND: &str = "f21f01ee6d167f922da2781d0070281592b1b297";
