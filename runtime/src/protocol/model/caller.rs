//! The states of a caller.

use std::sync::Arc;

use super::messages::Channel;
use crate::backend::Lock;
use crate::protocol::hold::{Granted, HoldState};
use crate::protocol::waiters::Ticket;
use crate::util::clock::Timestamp;

/// The state of a caller.
#[derive(Clone, Debug, Hash)]
pub(super) enum Caller {
    /// Not there yet.
    Away,
    /// Gone again, with or without having had the lock.
    Gone,
    Holding(Holding),
    /// Its locked function has ended, and the release was sent.
    Releasing {
        lock: Lock,
        granted: Granted,
        deadline: Timestamp,
        asked_at: Timestamp,
    },
    /// The caller has a stale grant, and renews it before its locked function starts.
    Settling {
        lock: Lock,
        granted: Granted,
    },
    /// The caller is asking the store directly.
    Trying {
        ticket: Ticket,
        until: Timestamp,
        lock: Lock,
        sent_at: Timestamp,
        channel: Channel,
        /// The local owner that the try found holding the lock, and whose release is in flight.
        found_holder: Option<Arc<str>>,
        tries: u8,
    },
    Waiting {
        ticket: Ticket,
        attention: Attention,
        /// When its `wait` ends.
        until: Timestamp,
    },
}

/// Whether a waiting future is polled when it is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Attention {
    Asleep,
    /// Never polled again, nor dropped.
    Stalled,
    Woken,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Holding {
    pub(super) lock: Lock,
    pub(super) hold: HoldState,
    /// The grant that the hold began with.
    pub(super) granted: Granted,
    /// Whether the watchdog tracks the hold. False once the hold is lost.
    pub(super) watched: bool,
    pub(super) lost: bool,
    pub(super) function_ends_by: Timestamp,
}

/// How a locked function ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FunctionEnd {
    /// Its future is dropped, by the caller or at the loss of the lock.
    Dropped,
    Finished,
}

impl Caller {
    /// Whether the caller still expects to get the lock.
    pub(super) fn expects_lock(&self) -> bool {
        match self {
            Self::Trying { .. } | Self::Settling { .. } => true,
            Self::Waiting { attention, .. } => *attention != Attention::Stalled,
            Self::Away | Self::Gone | Self::Holding(_) | Self::Releasing { .. } => false,
        }
    }

    /// The lock that the caller has, or may have.
    pub(super) fn lock(&self) -> Option<&Lock> {
        match self {
            Self::Away | Self::Gone | Self::Waiting { .. } => None,
            Self::Holding(Holding { lock, .. })
            | Self::Releasing { lock, .. }
            | Self::Settling { lock, .. }
            | Self::Trying { lock, .. } => Some(lock),
        }
    }
}

impl Holding {
    /// Whether its locked function may be polled.
    pub(super) fn is_valid(&self, now: Timestamp) -> bool {
        !self.lost && now < self.hold.deadline()
    }

    /// Marks the hold as lost.
    pub(super) fn lose(&mut self) {
        self.lost = true;
        self.watched = false;
    }
}
