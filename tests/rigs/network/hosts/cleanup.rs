//! Removes a network, however the check ends.
//!
//! Namespaces outlive their creator, and no destructor runs after a signal. So another process
//! cleans up when its stdin closes, which also happens if the check is killed.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;

pub(super) struct Cleanup(Child);

impl Cleanup {
    /// Starts the process, which will also remove `folder`.
    pub(super) fn start(folder: &Path) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", SCRIPT, "cleanup"]).arg(folder).stdin(Stdio::piped());
        // Ctrl-C and `timeout` signal the check's whole process group.
        Self(command.process_group(0).spawn().expect("sh starts"))
    }

    /// Call this before creating `namespace`, so that a signal in between leaves nothing behind.
    pub(super) fn register(&self, namespace: &str) {
        let mut stdin = self.0.stdin.as_ref().expect("piped");
        stdin.write_all(format!("{namespace}\n").as_bytes()).expect("the cleanup is waiting");
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        // `wait` closes stdin first.
        let is_clean = self.0.wait().is_ok_and(|status| status.success());
        assert!(is_clean || thread::panicking(), "the cleanup failed: see `ip netns list`");
    }
}

const SCRIPT: &str = r#"
    namespaces=$(cat)
    status=0
    # A command that was started just before a signal may not have reached its namespace yet.
    sleep 1
    for namespace in $namespaces; do
        [ -e "/run/netns/$namespace" ] || continue
        while processes=$(ip netns pids "$namespace") && [ -n "$processes" ]; do
            # Some may have exited since they were listed.
            kill -s KILL $processes 2>/dev/null
            sleep 0.1
        done
        ip netns delete "$namespace" && rm -rf "/etc/netns/$namespace" || status=1
    done
    rm -rf "$1" && exit "$status"
"#;
