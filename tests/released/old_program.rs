//! The players, built with the released libraries.
//!
//! Their source comes from the git history. All are built with the lockfile of the last, not with
//! ours, so that they stay what their users run.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, Mutex};

/// The player of `release`, built at its first use.
pub(crate) fn player(release: &'static str) -> PathBuf {
    static BUILT: Mutex<BTreeMap<&str, PathBuf>> = Mutex::new(BTreeMap::new());
    assert!(RELEASES.contains(&release), "no release {release:?}; there are {RELEASES:?}");
    let mut built = BUILT.lock().expect("the players build: see the first failure");
    built.entry(release).or_insert_with(|| build(release)).clone()
}

fn build(release: &str) -> PathBuf {
    static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("released-{LAST}"));
        put_together(&folder);
        folder
    });
    let (program, feature) = (format!("player-{release}"), format!("distlock-{release}"));
    // If this fails: a player and what it uses of the kit must compile with its released library, too.
    // Not `--locked`: cargo adds the players to the lockfile, and keeps the versions that are there.
    testkit::built(&FOLDER, &["--target-dir", "target", "--bin", &program, "--features", &feature])
}

/// Puts the sources together. What is there already stays untouched, so that nothing is built twice.
fn put_together(folder: &Path) {
    let tests = testkit::repository().join("tests");
    let released = tests.join("released");
    fs::create_dir_all(folder.join("src/support")).expect("a folder of our own");
    for release in RELEASES {
        fill_once(&folder.join(release), |into| check_out(release, into));
        let player = format!("{release}.rs");
        copy(&released.join("players").join(&player), &folder.join("src").join(&player));
    }
    if !folder.join("Cargo.lock").exists() {
        copy(&folder.join(LAST).join("Cargo.lock"), &folder.join("Cargo.lock"));
    }
    for (from, to) in [
        (released.join("players/Cargo.toml"), "Cargo.toml"),
        (released.join("players/support.rs"), "src/support.rs"),
        (released.join("player.rs"), "src/player.rs"),
        (released.join("every_store/player.rs"), "src/store_player.rs"),
        (released.join("format_3/player.rs"), "src/duty_player.rs"),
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

fn check_out(commit: &str, into: &Path) {
    let archive = tempfile::NamedTempFile::new().expect("a file of our own");
    let mut git = Command::new("git");
    git.current_dir(testkit::repository()).arg("archive").arg("--output").arg(archive.path());
    git.args([commit, "Cargo.toml", "Cargo.lock", "macros", "runtime"]);
    let output = git.output().expect("git is installed");
    assert!(
        output.status.success(),
        "these tests build commit {commit}, so they need a clone with its history: in a shallow one, \
         run `git fetch --unshallow`. git says: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    untar(archive.path(), into);

    let manifest = fs::read_to_string(into.join("Cargo.toml")).expect("it was unpacked");
    // The root package has the tests and examples, which were left out.
    let (workspace, _) = manifest.split_once("\n[package]").expect("the manifest of that commit");
    // 042f75a and f21f01e both say 0.1.0, and a lockfile cannot have two local packages of one name and version.
    let workspace =
        workspace.replace("\nversion = \"0.1.0\"", &format!("\nversion = \"0.1.0+{commit}\""));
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

const RELEASES: [&str; 9] = [
    "042f75a", "f21f01e", "a3dbe91", "a067422", "a0ffda52", "6f2704a8", "a040be85", "53ee40a6",
    LAST,
];
pub(crate) const LAST: &str = "3e2caa91";
