//! Differences between the servers that the tests can run on.

use std::process::Command;
use std::sync::OnceLock;

use super::scripts::{ACQUIRE, call_of};

/// The first words of the request by which the library takes a free lock on the installed server. Redis 7
/// and Valkey need no script for it.
pub fn acquire_command() -> &'static str {
    static SCRIPT_CALL: OnceLock<String> = OnceLock::new();
    if is_redis_6() { SCRIPT_CALL.get_or_init(|| call_of(ACQUIRE)) } else { "SET" }
}

/// As [`acquire_command`], up to and including `key`.
pub fn acquire_of(key: &str) -> String {
    let count_of_keys = if is_redis_6() { " 1" } else { "" };
    format!("{}{count_of_keys} {key}", acquire_command())
}

/// A setting with which the installed server refuses new locks while its value is 1, and the code of
/// its error. Redis 6 lets scripts write in spite of `min-replicas-to-write`.
pub fn setting_against_writes() -> (&'static str, &'static str) {
    if is_redis_6() { ("maxmemory", "OOM") } else { ("min-replicas-to-write", "NOREPLICAS") }
}

/// Whether the installed server is Redis 6, whose limits `runtime/docs/redis.md` lists.
pub fn is_redis_6() -> bool {
    major_version() < 7
}

/// The installed server's major version, parsed from `Redis server v=7.0.15 sha=...`.
fn major_version() -> u32 {
    static VERSION: OnceLock<u32> = OnceLock::new();
    *VERSION.get_or_init(|| {
        let output = Command::new("redis-server").arg("--version").output();
        let text = String::from_utf8(output.expect("redis-server is installed").stdout);
        let text = text.expect("a version is text");
        let version = text.split_once("v=").and_then(|(_, rest)| rest.split('.').next());
        version.and_then(|major| major.parse().ok()).unwrap_or_else(|| panic!("no version: {text}"))
    })
}
