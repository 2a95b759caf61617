//! The part of `wait` that a call has spent behind holders.
//!
//! A call that gets a hot key at the last moment has no time left for its token or its other keys.
//! That is the fault of neither the store nor those keys.

use std::sync::Arc;
use std::time::Duration;

use crate::error::{LockError, LockErrorKind};

/// How long a call has queued for the keys that it then got.
#[derive(Default)]
pub(super) struct Queued {
    total: Duration,
    longest: Duration,
    /// The key of the longest wait.
    hot_key: Option<Arc<str>>,
}

impl Queued {
    pub(super) fn add(&mut self, key: &Arc<str>, time: Duration) {
        self.total += time;
        if time > self.longest {
            (self.longest, self.hot_key) = (time, Some(Arc::clone(key)));
        }
    }

    /// Blames the hot key for a `wait` that ended unanswered, if most of it was spent in queues.
    pub(super) fn explain(&self, error: LockError, wait: Duration) -> LockError {
        let is_unanswered = error.kind() == LockErrorKind::Timeout && !error.is_busy();
        let Some(key) = self.hot_key.as_ref().filter(|_| is_unanswered && self.total > wait / 2)
        else {
            return error;
        };
        let text =
            "lock not obtained in time: it was busy for most of `wait`, so retry or raise that";
        let busy = LockError::new(LockErrorKind::Timeout, text).busy();
        busy.with_key(key).with_waited(error.waited().unwrap_or(wait))
    }
}
