//! The runtime of the driver's own thread, for blocking calls.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;

/// The runtime of the driver's own thread, while there is one.
#[derive(Debug, Default)]
pub(crate) struct Thread {
    handle: Mutex<Option<Handle>>,
    changed: Condvar,
}

impl Thread {
    /// Sets the runtime of the thread that was started, or `None` when it ends.
    pub(crate) fn set(&self, handle: Option<Handle>) {
        *self.lock() = handle;
        self.changed.notify_all();
    }

    /// Returns the thread's runtime, blocking for up to `STARTS_WITHIN` while the thread starts.
    pub(crate) fn wait(&self) -> Option<Handle> {
        let started =
            self.changed.wait_timeout_while(self.lock(), STARTS_WITHIN, |handle| handle.is_none());
        started.unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Handle>> {
        self.handle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const STARTS_WITHIN: Duration = Duration::from_secs(1);
