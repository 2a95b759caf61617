//! Where the servers of tests keep their files.

use std::env;
use std::path::PathBuf;

use rustix::fs::statvfs;

/// The parent for a new server's folder: shared memory if it has room, or else the temporary folder.
///
/// A server that flushes before it replies can stall for seconds on a busy disk, and would then be
/// considered dead.
pub fn parent() -> PathBuf {
    match env::var_os(NAMED) {
        Some(named) => named.into(),
        None if has_room_in_memory() => MEMORY.into(),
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

fn has_room_in_memory() -> bool {
    statvfs(MEMORY).is_ok_and(|memory| memory.f_bavail.saturating_mul(memory.f_frsize) >= ROOM)
}

/// The bytes that must be free. etcd's tests take almost this much, and Docker's default is 64 MiB.
const ROOM: u64 = 2 << 30;

/// Linux's in-memory file system.
const MEMORY: &str = "/dev/shm";
