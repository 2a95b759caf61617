//! What a call remembers of its attempts, to explain a failure.
//!
//! This file only keeps the facts. [`Refusal::verdict`](super::refusal::Refusal::verdict) draws the
//! conclusion.

use std::sync::Arc;
use std::time::Duration;

use crate::util::clock::Timestamp;

/// What a caller has seen while it tried to get one key.
#[derive(Debug, Default)]
pub(crate) struct CallerHistory {
    /// Owners that this `LockClient` has abandoned: the store may have them, but nobody works under
    /// them. The table's list of pending releases is not enough to recognise them, because a frozen
    /// server may execute their requests long after those releases have left the list.
    abandoned_owners: Vec<Arc<str>>,
    /// Whether a try has found another holder, or other callers of this process were there first.
    pub(super) was_contended: bool,
    /// When the caller last got the lock after it had queued for other callers.
    pub(super) served_at: Option<Timestamp>,
}

/// What a call has seen on the way to all its keys. It may have a caller for each of them.
#[derive(Default)]
pub(crate) struct CallHistory {
    /// The `wait` of the whole call.
    pub(super) wait: Duration,
    /// How long the call has spent in the queues of keys that it then got.
    pub(super) queued: Duration,
    longest: Duration,
    /// The key for which the call has queued longest.
    pub(super) hot_key: Option<Arc<str>>,
    /// The holder that the last try has found for the key that the call now waits for.
    pub(crate) holder_at_last_try: Option<Arc<str>>,
}

impl CallerHistory {
    pub(super) fn add_abandoned(&mut self, owner: &Arc<str>) {
        if self.abandoned_owners.len() == MOST_ABANDONED {
            // Forget one from the middle. In a long outage, the first requests may sit in the server's
            // buffers and the last ones may reach it when it is back, but those in between are lost.
            self.abandoned_owners.remove(MOST_ABANDONED / 2);
        }
        self.abandoned_owners.push(Arc::clone(owner));
    }

    pub(super) fn is_abandoned(&self, owner: &Arc<str>) -> bool {
        self.abandoned_owners.contains(owner)
    }
}

impl CallHistory {
    pub(crate) fn new(wait: Duration) -> Self {
        Self { wait, ..Self::default() }
    }

    pub(crate) fn add_queueing(&mut self, key: &Arc<str>, time: Duration) {
        self.queued += time;
        if time > self.longest {
            self.longest = time;
            self.hot_key = Some(Arc::clone(key));
        }
    }
}

const MOST_ABANDONED: usize = 32;
