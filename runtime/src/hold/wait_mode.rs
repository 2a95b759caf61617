//! Decides whether a caller waits for a lock that is held.

use crate::options::Settings;
use crate::util::clock::Timestamp;

/// What a caller does if the lock is held, and how long it may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitMode {
    /// It tries one of the further keys of a call, without a time limit of its own. After a miss, the
    /// call asks for the key again with a new caller, which has the mode `Queue` if `then_queues`,
    /// and otherwise `NoQueue`.
    FurtherKey { then_queues: bool },
    /// `max_waiters` is zero: it waits for the store's reply `until` then, but not for a holder.
    NoQueue { until: Timestamp },
    /// It waits in the local queue `until` then.
    Queue { until: Timestamp },
    /// `wait` is zero: it fails if the lock is held. Only the store's timeouts limit its request.
    TryLock,
}

impl WaitMode {
    /// The mode of a caller whose `wait` begins at `now`.
    pub(super) fn new(settings: &Settings, now: Timestamp) -> Self {
        let until = now + settings.wait();
        if settings.wait().is_zero() {
            Self::TryLock
        } else if settings.max_waiters == 0 {
            Self::NoQueue { until }
        } else {
            Self::Queue { until }
        }
    }

    /// When the caller's `wait` ends, if it has a time limit.
    pub(super) fn until(self) -> Option<Timestamp> {
        match self {
            Self::NoQueue { until } | Self::Queue { until } => Some(until),
            Self::FurtherKey { .. } | Self::TryLock => None,
        }
    }

    /// Whether this caller becomes a waiter if the lock is held.
    pub(super) fn queues(self) -> bool {
        matches!(self, Self::Queue { .. })
    }
}
