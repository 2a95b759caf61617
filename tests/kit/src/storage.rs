//! Where the servers of tests keep their files.

use std::env;
use std::path::{Path, PathBuf};

/// The parent of all server folders: in memory, if the system has such a file system.
///
/// A server that flushes before it replies can stall for seconds on a busy disk, and would then be
/// considered dead.
pub fn parent() -> PathBuf {
    match env::var_os(NAMED) {
        Some(named) => named.into(),
        None if Path::new(MEMORY).is_dir() => MEMORY.into(),
        None => env::temp_dir(),
    }
}

/// Whether writes must survive a crash of the machine, as in production. True only if
/// `DISTLOCK_SERVERS_IN` is set.
pub fn is_durable() -> bool {
    env::var_os(NAMED).is_some()
}

/// The variable that names another folder. The benchmark of the stores sets it.
pub const NAMED: &str = "DISTLOCK_SERVERS_IN";

/// Linux's in-memory file system.
const MEMORY: &str = "/dev/shm";
