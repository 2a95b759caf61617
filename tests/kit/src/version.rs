//! Differences between the servers that the tests can run on.

use std::process::Command;
use std::sync::OnceLock;

/// The command by which the library takes a free lock on the installed server: Redis 7 and Valkey need
/// no script for it.
pub fn acquire_command() -> &'static str {
    if major_version() < 7 { "EVALSHA" } else { "SET" }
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
