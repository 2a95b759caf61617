//! Two users share a folder of locks. Only root can play them, so others need `sudo`.

use std::process::Command;

use rustix::process::geteuid;
use tempfile::TempDir;

use crate::kit::{PROGRAM, output, text};

/// A folder of locks that belongs to a group, and a copy of the program that anybody can run.
struct Shared(TempDir);

const GROUP: u32 = 61_000;
const ALICE: u32 = 61_001;
const BOB: u32 = 61_002;

impl Shared {
    fn with_mode(mode: &str) -> Self {
        let shared = Self(TempDir::new().unwrap());
        let folder = format!("install -d -o {ALICE} -g {GROUP} -m {mode} locks");
        let said = shared.as_root(&format!("chmod 755 . && cp '{PROGRAM}' . && {folder}"));
        assert_eq!(said, "", "acting as two users needs root, or sudo without a password");
        shared
    }

    /// Runs a script, and returns what it says.
    fn as_root(&self, script: &str) -> String {
        let shell = if geteuid().is_root() { &["sh"][..] } else { &["sudo", "-n", "sh"] };
        // Through `env`, so that a missing `sudo` is reported like any other failure.
        let mut command = Command::new("env");
        let output = output(command.args(shell).args(["-c", script]).current_dir(&self.0));
        text(&output.stdout) + &text(&output.stderr)
    }

    /// What `distlock run` says as this user, who is in the group beside a group of their own.
    fn run_as(&self, user: u32, script: &str) -> String {
        // Under `.ci/run coverage`, this user would report that it cannot write into the target folder.
        self.as_root(&format!(
            "umask 022; LLVM_PROFILE_FILE=/dev/null DISTLOCK_URL=file://$PWD/locks \
             setpriv --reuid={user} --regid={user} --groups={GROUP} ./distlock run -n k -- sh -c '{script}'"
        ))
    }

    #[track_caller]
    fn token_of(&self, user: u32) -> u64 {
        let said = self.run_as(user, "echo $DISTLOCK_TOKEN");
        said.trim().parse().unwrap_or_else(|_| panic!("user {user} has no token: {said}"))
    }

    /// Makes the counter that an earlier release leaves behind, which counts microseconds.
    fn old_counter_of(&self, user: u32) {
        let counter = "umask 002; echo 1700000000000000 >locks/counter";
        assert_eq!(self.as_root(&format!("{counter} && chown {user}:{user} locks/counter")), "");
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.as_root("rm -r locks");
    }
}

#[test]
fn both_get_tokens_without_setgid() {
    let shared = Shared::with_mode("775");
    let tokens = [BOB, ALICE, BOB].map(|user| shared.token_of(user));
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

#[test]
fn root_leaves_the_counter_to_the_owner_of_the_folder() {
    let shared = Shared::with_mode("755");
    assert!(shared.token_of(0) < shared.token_of(ALICE));
    shared.old_counter_of(ALICE);
    assert!(shared.token_of(0) < shared.token_of(ALICE));
}

#[test]
fn what_is_in_the_way_is_named_with_its_owner_and_a_remedy() {
    let shared = Shared::with_mode("775");
    shared.old_counter_of(ALICE);
    let said = shared.run_as(BOB, "true");
    assert!(said.contains("counter\" belongs to user 61001 and group 61001"), "{said}");
    assert!(said.contains("a common group") && !said.contains("chgrp"), "{said}");

    let said = Shared::with_mode("755").run_as(BOB, "true");
    assert!(said.contains("locks\" belongs to user 61001 and group 61000"), "{said}");
}
