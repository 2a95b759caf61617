//! The wall clock of one server, which tests can set.

use std::env;
use std::fs;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use tempfile::TempDir;

use super::folder::server_folder;

/// A fake wall clock for the servers that are started with it. Other clocks are unaffected.
///
/// It needs libfaketime, and a Redis that starts under it: that of `tests/install-server redis8` does, those
/// of Debian do not, since their allocator asks for the time before the library is ready.
#[derive(Debug)]
pub struct ServerClock {
    library: PathBuf,
    folder: TempDir,
    offset: Mutex<Offset>,
}

/// How far the clock is ahead, in milliseconds.
#[derive(Debug, Default)]
struct Offset {
    now: i64,
    /// The largest offset so far.
    furthest: i64,
}

impl ServerClock {
    /// Creates a clock, or returns `None` if `LIBFAKETIME` (the library's path) is not set.
    pub fn find() -> Option<Self> {
        let library = env::var_os("LIBFAKETIME")?.into();
        let clock = Self { library, folder: server_folder(), offset: Mutex::default() };
        clock.change(0);
        Some(clock)
    }

    /// Moves the clock forward by `milliseconds`, or back if negative.
    pub fn change(&self, milliseconds: i64) {
        let mut offset = self.offset();
        offset.now += milliseconds;
        offset.furthest = offset.furthest.max(offset.now);
        self.write(offset.now);
    }

    /// Whether the clock was set back from its largest offset and has not caught up.
    pub fn is_behind(&self) -> bool {
        let offset = self.offset();
        offset.now < offset.furthest
    }

    /// Moves the clock forward to its largest offset so far.
    pub fn catch_up(&self) {
        let mut offset = self.offset();
        offset.now = offset.furthest;
        self.write(offset.now);
    }

    fn offset(&self) -> MutexGuard<'_, Offset> {
        self.offset.lock().expect("nothing panics under this lock")
    }

    fn write(&self, ahead: i64) {
        // Write, then rename, so that a server never reads a partial file.
        let written = self.folder.path().join("next");
        let sign = if ahead < 0 { '-' } else { '+' };
        let (seconds, rest) = (ahead.unsigned_abs() / 1000, ahead.unsigned_abs() % 1000);
        fs::write(&written, format!("{sign}{seconds}.{rest:03}\n")).expect("our own folder");
        fs::rename(&written, self.file()).expect("our own folder");
    }

    /// The environment variables that make a server use this clock.
    pub(super) fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        vec![
            ("LD_PRELOAD", self.library.clone()),
            ("FAKETIME_TIMESTAMP_FILE", self.file()),
            // Re-read the file whenever the server asks for the time.
            ("FAKETIME_NO_CACHE", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("clock")
    }
}
