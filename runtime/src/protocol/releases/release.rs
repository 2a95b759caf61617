//! A release that is owed, and the answer that settles it.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Channel, Lock, Released, StoreResult};
use crate::protocol::contender::Cleanup;
use crate::protocol::hold::Granted;
use crate::util::clock::Timestamp;

/// A release that is owed.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Release<C = Arc<dyn Channel>> {
    pub(crate) lock: Lock,
    pub(crate) settled_by: SettledBy<C>,
    /// The latest time at which the lock can expire, whichever requests took effect.
    pub(crate) until: Timestamp,
    /// The end of `min_hold`, until which the key must stay. `None` to free the lock.
    pub(crate) stays_until: Option<Timestamp>,
    /// What to log of the first answer, if no caller waits for it.
    pub(crate) logs: Logs,
    /// Whether the contenders behind its owner must be woken, see [`Cleanup::WakeNext`].
    pub(crate) wakes_next: bool,
}

/// What is logged of the answer to a release.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) enum Logs {
    #[default]
    Nothing,
    /// That the request has failed. A lock that is gone proves nothing, as after an earlier send.
    Failure,
    /// That too, or that the lock was gone before this deadline of its hold.
    FailureOrLoss(Timestamp),
}

/// The kind of reply that settles a release, so that it need not be repeated.
#[derive(Clone, Debug, Hash)]
pub(crate) enum SettledBy<C = Arc<dyn Channel>> {
    /// Any answer: all earlier requests for the owner were answered.
    AnyAnswer,
    /// Any reply on this channel, where the release follows all earlier requests. On another
    /// channel, the rule of `Finding` applies.
    AnswerOn(C),
    /// Only a reply that the release found the lock: an earlier request may still take effect.
    Finding,
    /// No reply, only the end of the lease: even if the release finds the lock, an earlier request
    /// may take it again.
    Time,
}

impl<C> SettledBy<C> {
    pub(super) fn settles(&self, reply: &StoreResult<Released>) -> bool {
        match reply {
            Ok(Released::Freed | Released::Granted { .. } | Released::Foreign) => {
                !matches!(self, Self::Time)
            }
            Ok(Released::Gone | Released::Taken) => !matches!(self, Self::Finding | Self::Time),
            Err(_) => false,
        }
    }
}

impl<C> Release<C> {
    /// A release whose answer is not logged.
    pub(crate) fn new(lock: Lock, settled_by: SettledBy<C>, until: Timestamp) -> Self {
        Self { lock, settled_by, until, stays_until: None, logs: Logs::Nothing, wakes_next: false }
    }

    /// The release of a grant. If the grant is uncertain, it is repeated until the lease ends.
    pub(crate) fn of_grant(lock: Lock, granted: Granted, now: Timestamp) -> Self {
        // Renewals that were never answered may have moved the end.
        let until = now + granted.lease();
        if granted.is_certain(now) {
            return Self::new(lock, SettledBy::AnyAnswer, until);
        }
        Self::new(lock, SettledBy::Time, granted.uncertain_until.max(until))
    }

    /// The release for a contender that gives up. `None` if the contender sent nothing.
    pub(crate) fn of_cleanup(
        lock: Lock,
        lease: Duration,
        cleanup: Cleanup,
        now: Timestamp,
    ) -> Option<Self> {
        let (settled_by, until) = match cleanup {
            Cleanup::None => return None,
            Cleanup::Certain | Cleanup::WakeNext => (SettledBy::AnyAnswer, now + lease),
            // A release may find the lock of an answered request, with the unanswered one to come.
            Cleanup::Uncertain { until } => (SettledBy::Time, until),
        };
        Some(Self {
            wakes_next: cleanup == Cleanup::WakeNext,
            ..Self::new(lock, settled_by, until)
        })
    }
}
