//! Notifies waiters when a lock may be free.
//!
//! A release removes the file of the lock, and the end of a process closes it. The system reports
//! both (`inotify`) to every process that watches the file.

use std::collections::HashMap;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::backend::Lock;
use crate::util::mutex::Mutex;

#[derive(Debug)]
pub(super) struct Watch {
    inotify: AsyncFd<OwnedFd>,
    /// The waiter for each watched file, by watch descriptor.
    waiting: Mutex<HashMap<i32, Lock>>,
}

impl Watch {
    /// Must be called on the runtime that awaits [`changed`](Self::changed).
    pub(super) fn new() -> io::Result<Self> {
        let inotify = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
        // Newer versions of tokio want an `unsafe` promise that the descriptor stays open and
        // unchanged. An `OwnedFd` already guarantees that.
        #[allow(deprecated)]
        let inotify = AsyncFd::with_interest(inotify, Interest::READABLE)?;
        Ok(Self { inotify, waiting: Mutex::default() })
    }

    /// Watches the file at `path` for the waiter `lock`. The caller must then retry the lock,
    /// because earlier changes are not reported.
    pub(super) fn add(&self, path: &Path, lock: &Lock) {
        let changes = WatchFlags::ATTRIB | WatchFlags::CLOSE_WRITE;
        // Ignore errors: a deleted file needs no watch, and at the watch limit waiters still poll.
        if let Ok(id) = inotify::add_watch(self.inotify.get_ref(), path, changes) {
            self.waiting.lock().insert(id, lock.clone());
        }
    }

    /// Waits until watched files change, and returns their waiters.
    pub(super) async fn changed(&self) -> io::Result<Vec<Lock>> {
        loop {
            let mut ready = self.inotify.readable().await?;
            let changed = self.read()?;
            ready.clear_ready();
            if !changed.is_empty() {
                return Ok(changed);
            }
        }
    }

    /// Reads all pending inotify events.
    fn read(&self) -> io::Result<Vec<Lock>> {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reports = inotify::Reader::new(self.inotify.get_ref(), &mut buffer);
        let mut waiting = self.waiting.lock();
        let mut changed: Vec<Lock> = Vec::new();
        loop {
            let report = match reports.next() {
                Ok(report) => report,
                Err(Errno::WOULDBLOCK) => return Ok(changed),
                Err(error) => return Err(error.into()),
            };
            if report.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                // Events were dropped, so any file may have changed.
                changed.extend(waiting.values().cloned());
            } else if report.events().contains(ReadFlags::IGNORED) {
                // The file is gone for good, and its watch with it.
                waiting.remove(&report.wd());
            } else if let Some(lock) = waiting.get(&report.wd())
                && changed.last() != Some(lock)
            {
                changed.push(lock.clone());
            }
        }
    }
}
