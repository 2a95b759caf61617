//! The player, built with the library of the first release.
//!
//! `042f75a/` has the library's source as that commit had it (`git archive 042f75a macros runtime`), and
//! a manifest and a lockfile of its own, so that it stays what its users run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The program, built at its first use.
pub(crate) fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("released-042f75a");
        unpack(&folder);
        build(&folder)
    })
}

/// Puts the sources together. What is there already stays untouched, so that nothing is built twice.
fn unpack(folder: &Path) {
    let tests = testkit::repository().join("tests");
    let released = tests.join("released/042f75a");
    if !folder.join("runtime").exists() {
        fs::create_dir_all(folder).expect("a folder of our own");
        let unpacked = tempfile::tempdir_in(folder).expect("a folder of our own");
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(released.join("library.tar.gz")).arg("-C").arg(unpacked.path());
        assert!(tar.status().expect("tar is installed").success(), "{tar:?} failed");
        // The library last: where it is, all is there.
        for part in ["macros", "runtime"] {
            let _ = fs::remove_dir_all(folder.join(part));
            fs::rename(unpacked.path().join(part), folder.join(part)).expect("it was unpacked");
        }
    }
    for (from, to) in [
        (released.join("Cargo.toml"), "Cargo.toml"),
        (released.join("Cargo.lock"), "Cargo.lock"),
        (released.join("main.rs"), "src/main.rs"),
        (released.join("support.rs"), "src/support.rs"),
        (tests.join("released/player.rs"), "src/player.rs"),
        (tests.join("kit/src/process.rs"), "src/support/process.rs"),
        (tests.join("kit/src/witness.rs"), "src/support/witness.rs"),
    ] {
        let (text, to) = (fs::read(&from).expect("part of the repository"), folder.join(to));
        if fs::read(&to).is_ok_and(|there| there == text) {
            continue;
        }
        fs::create_dir_all(to.parent().expect("in the folder")).expect("a folder of our own");
        fs::write(&to, text).expect("a folder of our own");
    }
}

fn build(folder: &Path) -> PathBuf {
    // If this fails: `player.rs` and what it uses of the kit must compile with the released library, too.
    testkit::built(folder, &["--locked", "--target-dir", "target"])
}
