//! Stops a server that the tests of a process share, once that process has ended.
//!
//! Such a server lives in a static, and Rust drops no statics. Stopping it whenever no test uses it
//! would start it again dozens of times in a run, and each start slows the tests that run beside it.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

/// Sends `signal` to `server` and removes `folder` when this process exits, even by a crash. The
/// server must not be stopped or restarted in any other way, since its id could then be reused.
pub(crate) fn stop(server: &Child, signal: &str, folder: &Path) {
    /// Keeps the pipes open. The system closes them when this process ends.
    static WATCHERS: Mutex<Vec<Child>> = Mutex::new(Vec::new());
    let watcher = Command::new("sh")
        .args(["-c", WATCH, "at_exit", &server.id().to_string(), signal])
        .arg(folder)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("sh starts");
    WATCHERS.lock().unwrap_or_else(PoisonError::into_inner).push(watcher);
}

const WATCH: &str = r#"
    # Ctrl-C and `timeout` signal the whole process group.
    trap '' HUP INT TERM
    cat
    kill -s "$2" "$1"
    # The server may write to its folder until it has ended. Give it ten seconds.
    for _ in $(seq 100); do
        kill -0 "$1" || break
        sleep 0.1
    done
    rm -rf "$3"
"#;
