//! Tests specific to file locks. The tests with real processes are in the workspace's `tests`
//! folder.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{FlockOperation, flock};
use uuid::Uuid;

use super::folder::Folder;
use super::lock_file::{Attempt, LockFile};
use crate::backend::contract::lock;
use crate::backend::{Acquired, Released, Renewed};

/// A folder that is deleted on drop. It is in memory, so tests do not wait for a busy disk.
pub(crate) struct TestFolder(std::path::PathBuf);

impl TestFolder {
    pub(crate) fn new() -> Self {
        let path = Path::new("/dev/shm").join(format!("distlock-files-{}", Uuid::new_v4()));
        fs::create_dir(&path).unwrap();
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TestFolder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn take(path: &Path) -> Option<LockFile> {
    match LockFile::lock(path, "owner\nkey\n").unwrap() {
        Attempt::HeldBy(_) => None,
        Attempt::Locked(file) => Some(file),
    }
}

#[test]
fn a_release_frees_the_lock_though_a_child_has_the_file_open() {
    let folder = TestFolder::new();
    let path = folder.path().join("x.lock");
    let held = take(&path).unwrap();
    // The child shares our open file description, as after a fork.
    let mut child =
        Command::new("sleep").arg("60").stdin(Stdio::from(held.copy())).spawn().unwrap();

    assert!(held.unlock());

    assert!(take(&path).is_some());
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn a_forked_child_that_cleans_up_leaves_the_lock_to_its_parent() {
    let folder = TestFolder::new();
    let path = folder.path().join("x.lock");
    let held = take(&path).unwrap();

    drop(held.in_a_forked_child());

    assert!(held.is_in_place());
    assert!(take(&path).is_none());
}

#[test]
fn the_file_of_a_dead_process_is_taken_over() {
    let folder = TestFolder::new();
    let path = folder.path().join("x.lock");
    fs::write(&path, "dead\nkey\n").unwrap();
    assert!(take(&path).is_some());
    assert!(!path.exists());
}

/// Before a process has locked its new file, another process may take it for stale and lock it.
#[test]
fn a_new_file_that_another_process_removes_is_no_lock_of_its_maker() {
    let folder = TestFolder::new();
    let (client, ours) = (open(&folder), lock("k", "ours"));
    let [path, _] = client.files_of(&ours.key);
    fs::write(&path, "ours\nk\n").unwrap();
    let remover = File::open(&path).unwrap();
    flock(&remover, FlockOperation::NonBlockingLockExclusive).unwrap();

    assert!(
        matches!(client.acquire(&ours).unwrap(), Acquired::HeldBy(other) if other != ours.owner)
    );

    drop(remover);
    assert_eq!(client.acquire(&ours).unwrap(), Acquired::Granted);
}

#[test]
fn a_link_or_a_pipe_in_place_of_a_file_is_refused() {
    let folder = TestFolder::new();
    let secret = folder.path().join("secret");
    fs::write(&secret, "not for the text of an error").unwrap();
    let path = folder.path().join("x.lock");
    std::os::unix::fs::symlink(&secret, &path).unwrap();
    LockFile::lock(&path, "owner\nkey\n").unwrap_err();
    assert!(secret.exists());
    // Opening a pipe must not wait for a writer.
    let pipe = folder.path().join("y.lock");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    assert!(take(&pipe).is_some());
}

#[test]
fn a_lock_whose_file_is_gone_is_lost_and_harms_nobody() {
    let folder = TestFolder::new();
    let (first, second) = (open(&folder), open(&folder));
    let (ours, theirs) = (lock("k", "ours"), lock("k", "theirs"));
    assert_eq!(first.acquire(&ours).unwrap(), Acquired::Granted);
    assert_eq!(first.has_lost_a_lock(), Some(false));
    for file in fs::read_dir(folder.path()).unwrap() {
        fs::remove_file(file.unwrap().path()).unwrap();
    }
    assert_eq!(first.has_lost_a_lock(), Some(true));
    assert_eq!(second.acquire(&theirs).unwrap(), Acquired::Granted);

    assert_eq!(first.renew(&ours).unwrap(), Renewed::Taken);
    assert_eq!(first.release(&ours).unwrap(), Released::Taken);

    assert_eq!(second.renew(&theirs).unwrap(), Renewed::Renewed);
    assert_eq!(second.release(&theirs).unwrap(), Released::Freed);
}

/// `systemd-tmpfiles` cleans a folder only if it gets this lock.
#[test]
fn a_folder_in_use_is_locked_against_cleaning() {
    let folder = TestFolder::new();
    let cleaner = File::open(folder.path()).unwrap();
    let client = open(&folder);
    flock(&cleaner, FlockOperation::NonBlockingLockExclusive).unwrap_err();
    drop(client);
    // Another test may be spawning a child, which shares all open files until it calls `exec`.
    while flock(&cleaner, FlockOperation::NonBlockingLockExclusive).is_err() {
        std::thread::yield_now();
    }
}

fn open(folder: &TestFolder) -> Folder {
    Folder::open(folder.path()).unwrap()
}
