//! The outside inputs of the waiters: the time, random numbers, and new owner strings.

use std::fmt;
use std::sync::Arc;

use crate::options::LockKind;
use crate::util::backoff::Chance;
use crate::util::clock::{Clock, Timestamp};
use crate::util::instance::Instance;

/// The surroundings of the waiters: the [`Process`], or a simulated one in tests and in the model
/// checker.
pub(crate) trait Environment: fmt::Debug {
    fn now(&self) -> Timestamp;

    fn roll(&self) -> Chance;

    /// An owner string for this `kind` of lock that was never used before.
    fn new_owner(&mut self, kind: LockKind) -> Arc<str>;
}

/// The process that this code runs in.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) clock: Clock,
    pub(crate) instance: Instance,
}

impl Environment for Process {
    fn now(&self) -> Timestamp {
        self.clock.now()
    }

    fn roll(&self) -> Chance {
        Chance::roll()
    }

    fn new_owner(&mut self, kind: LockKind) -> Arc<str> {
        self.instance.new_owner_of(kind.limit())
    }
}
