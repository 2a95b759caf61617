//! Keeps the settings of a developer's shell, such as its locale and its limits, from failing tests.

use std::env;
use std::ffi::OsStr;
use std::process::Command;
use std::sync::Once;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Keeps from `command` the inherited variables whose names begin with `prefix`. Call it before you set
/// any such variable yourself.
pub fn remove_variables(command: &mut Command, prefix: &str) {
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with(prefix)) {
            command.env_remove(name);
        }
    }
}

/// The command that starts a server. Every server of the kit starts through it.
pub(crate) fn server_command(program: impl AsRef<OsStr>) -> Command {
    allow_many_open_files();
    let mut command = Command::new(program);
    // Recent versions of Redis exit if the locale is not installed, as happens over ssh.
    command.env("LC_ALL", "C");
    command
}

/// Raises the soft limit on open files, as far as the hard limit allows. Most shells have 1 024 on Linux
/// and 256 on macOS, which is too few for the sockets and runtimes of parallel tests.
pub(crate) fn allow_many_open_files() {
    // Only once, so that a test can lower the limit afterwards.
    static RAISED: Once = Once::new();
    RAISED.call_once(|| {
        let limit = getrlimit(Resource::Nofile);
        let wanted = limit.maximum.map_or(OPEN_FILES, |hard| hard.min(OPEN_FILES));
        if limit.current.is_some_and(|soft| soft < wanted) {
            setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit })
                .expect("a process may raise its soft limit on open files up to the hard limit");
        }
    });
}

/// The most that every version of macOS accepts, although its hard limit is "unlimited".
const OPEN_FILES: u64 = 10_240;
