//! Counts the callers that a lock refuses, for a summary in the log.
//!
//! A waiter whose call is dropped counts as refused if other callers were served while it waited. These
//! do not count: try-locks, standbys in a leader election, and calls that fail in an outage.

use std::mem;
use std::time::Duration;

use crate::util::clock::Timestamp;

/// The refusals of one lock name that are not logged yet. A minute without one discards them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Refusals {
    pub(super) timed_out: u64,
    pub(super) queue_full: u64,
    pub(super) cancelled: u64,
    first_at: Timestamp,
    last_at: Timestamp,
    quiet_until: Timestamp,
}

/// How a call ended without its lock.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unserved {
    TimedOut,
    QueueFull,
    /// It was dropped in the queue, as by a timeout that is shorter than `wait`.
    Cancelled,
}

impl Refusals {
    /// Counts a refusal. If a summary is due, takes the refusals out and returns them.
    pub(crate) fn add(&mut self, why: Unserved, now: Timestamp) -> Option<Self> {
        if self.count() == 0 || now.since(self.last_at) >= PERIOD {
            *self = Self { first_at: now, quiet_until: self.quiet_until, ..Self::default() };
        }
        self.last_at = now;
        match why {
            Unserved::TimedOut => self.timed_out += 1,
            Unserved::QueueFull => self.queue_full += 1,
            Unserved::Cancelled => self.cancelled += 1,
        }
        (self.count() >= FEWEST && now >= self.quiet_until)
            .then(|| mem::replace(self, Self { quiet_until: now + PERIOD, ..Self::default() }))
    }

    /// The time from the first to the last.
    pub(super) fn duration(&self) -> Duration {
        self.last_at.since(self.first_at)
    }

    fn count(&self) -> u64 {
        self.timed_out + self.queue_full + self.cancelled
    }
}

const PERIOD: Duration = Duration::from_mins(1);

/// Fewer refusals are ordinary contention.
const FEWEST: u64 = 10;
