//! Why a caller gets no hold, and the errors that say so.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::backend::{Cause, DriverHome, StoreError, StoreErrorKind};
use crate::error::{LockError, LockErrorKind};
use crate::options::LockKind;
use crate::protocol::waiters::{ContentionReport, WaitError};
use crate::state::{ClientState, LockTable};
use crate::util::clock::Timestamp;
use crate::util::owner_id::{Mark, OwnerId};

/// Why a caller gets no hold.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The lock is held and the caller does not wait. Contains the owner, if known.
    Held(Option<Arc<str>>),
    /// The call was made outside of a tokio runtime.
    NoRuntime,
    QueueFull,
    ShutDown,
    Store(StoreError),
    /// `wait` is over.
    TimedOut,
    /// The lock was granted, but had ended before it could be confirmed.
    GrantGone,
    /// The lock was granted and renewed, but half of the lease was over each time when the answer
    /// came.
    TooSlow {
        lease: Duration,
    },
}

impl Refusal {
    /// Whether a grant arrived too late to be used. A retry may succeed.
    pub(crate) fn is_late_grant(&self) -> bool {
        matches!(self, Self::GrantGone | Self::TooSlow { .. })
    }

    /// The error for a call on `key` that `wanted` this kind of lock, and began its `wait` at
    /// `begun_at`.
    pub(crate) fn error(
        self,
        client: &ClientState,
        key: &Arc<str>,
        wanted: LockKind,
        begun_at: Timestamp,
        report: &ContentionReport,
    ) -> LockError {
        let error = match self.outage(client, key, report) {
            // Waiters fill the queue in an outage too, which says nothing about the lock.
            Some(cause) if matches!(self, Self::QueueFull) => queue_full().with_source(cause),
            Some(cause) => store(cause).in_outage().with_owner(live_holder(client, report)),
            None => self.explain(client, wanted, report),
        };
        error.with_key(key).with_waited(client.now().since(begun_at))
    }

    /// Why the store is unavailable, if that is what has kept the lock from this call.
    fn outage(
        &self,
        client: &ClientState,
        key: &str,
        report: &ContentionReport,
    ) -> Option<StoreError> {
        let last_failure = match self {
            Self::Store(error) => Some(error),
            Self::QueueFull | Self::TimedOut => report.trouble.as_ref(),
            Self::Held(None) if report.owner.is_none() => report.trouble.as_ref(),
            _ => return None,
        };
        client.outages.behind(key, last_failure)
    }

    /// The error while the store is available.
    fn explain(
        self,
        client: &ClientState,
        wanted: LockKind,
        report: &ContentionReport,
    ) -> LockError {
        // A connection that broke while another answers is no error of the store.
        let trouble =
            report.trouble.as_ref().filter(|it| it.cause != Cause::Connection || it.is_unsent);
        match self {
            Self::Held(owner) => match (owner.or_else(|| report.owner.clone()), trouble) {
                // No holder is known, so report the store error that the local waiters ran into.
                (None, Some(trouble)) => store(trouble.clone()),
                (owner, _) => held_by_another("lock is held", client, owner, wanted, report),
            },
            Self::NoRuntime => LockError::new(
                LockErrorKind::Config,
                "locks need a tokio runtime with time and I/O enabled: call this from one",
            ),
            Self::QueueFull => queue_full().busy(),
            Self::ShutDown => {
                LockError::new(LockErrorKind::ShutDown, "the lock client was shut down")
            }
            Self::Store(error) => store(error),
            Self::TimedOut => match (report.owner.clone(), trouble.cloned()) {
                (None, None) => unanswered(),
                (None, Some(trouble)) => store(trouble),
                (owner, _) => {
                    let text = "lock not obtained in time: it is busy, so retry or raise `wait`";
                    let error = held_by_another(text, client, owner, wanted, report);
                    match report.trouble.clone() {
                        Some(trouble) => error.with_source(trouble),
                        None => error,
                    }
                }
            },
            Self::GrantGone => {
                let text = "the lock was granted, but was gone before it could be confirmed";
                store(StoreError::transient(text))
            }
            Self::TooSlow { lease } => LockError::new(
                LockErrorKind::Backend,
                format!(
                    "lease too short for this round trip: half of {lease:?} was over when the \
                     grant arrived, so it was given back; use a longer lease"
                ),
            ),
        }
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl From<WaitError> for Refusal {
    fn from(error: WaitError) -> Self {
        match error {
            WaitError::ShutDown => Self::ShutDown,
            WaitError::Store(error) => Self::Store(error),
        }
    }
}

/// Fails unless the client is open and has a driver. Call this in the update that adds a waiter or a
/// hold, which keeps the driver running.
pub(crate) fn check_running(client: &ClientState, table: &mut LockTable) -> Result<(), Refusal> {
    if table.is_shut_down() {
        return Err(Refusal::ShutDown);
    }
    if client.driver_home == DriverHome::OwnThread {
        client.own_driver(table)?;
    }
    Ok(())
}

/// Awaits `future` for the time that is `left` of a wait, or without a limit.
pub(super) async fn within<F: Future + Unpin>(
    left: Option<Duration>,
    future: F,
) -> Result<F::Output, Refusal> {
    match left {
        Some(left) => timeout(left, future).await.map_err(|_| Refusal::TimedOut),
        None => Ok(future.await),
    }
}

/// Converts a store's error to a `LockError`.
pub(crate) fn store(error: StoreError) -> LockError {
    match error.kind {
        StoreErrorKind::Foreign => LockError::new(
            LockErrorKind::ForeignValue,
            "the key holds a value that is not a lock in this client's format, and is left untouched: it may be data, \
             or the lock of another library, so use another key",
        ),
        StoreErrorKind::Permanent => {
            LockError::new(LockErrorKind::Backend, "lock request refused").permanent()
        }
        StoreErrorKind::Unavailable if error.is_transient() => {
            LockError::new(LockErrorKind::Backend, "lock request failed")
        }
        StoreErrorKind::Unavailable => {
            LockError::new(LockErrorKind::Backend, "lock store unavailable")
        }
    }
    .with_source(error)
}

/// The holder that a call has been told of, unless it has let go or its lease may have ended.
fn live_holder(client: &ClientState, report: &ContentionReport) -> Option<Arc<str>> {
    report.owner.clone().filter(|owner| match report.expected_end {
        _ if report.is_held => true,
        Some(end) => client.now() < end,
        // The store has not said how long the lease is. Of our own holds we know whether they are over.
        None => !ends_with_own_hold(client, owner),
    })
}

/// Whether `owner` is of this client, and has no use for the key unless a call holds it.
pub(super) fn ends_with_own_hold(client: &ClientState, owner: &str) -> bool {
    OwnerId::of(owner).map(OwnerId::client) == Some(client.instance.client())
        && !outlasts_its_hold(owner)
}

/// Whether `owner` keeps the key however short its work is.
fn outlasts_its_hold(owner: &str) -> bool {
    let marks = [Mark::Detached, Mark::MinHold, Mark::Resting];
    OwnerId::of(owner).is_some_and(|id| marks.into_iter().any(|mark| id.has(mark)))
}

fn queue_full() -> LockError {
    let text = "max_waiters callers in this process are already waiting for the lock: try again \
                later, or raise max_waiters";
    LockError::new(LockErrorKind::QueueFull, text)
}

fn unanswered() -> LockError {
    let text = "lock not obtained in time: wait ended before the store could answer, so raise it";
    LockError::new(LockErrorKind::Timeout, text)
}

fn held_by_another(
    text: &'static str,
    client: &ClientState,
    owner: Option<Arc<str>>,
    wanted: LockKind,
    report: &ContentionReport,
) -> LockError {
    let never_ends = report.expected_end == Some(Timestamp::NEVER);
    // Only a live hold suggests a self-deadlock: with `min_hold`, our key outlasts its call.
    let hint = match report.held_here {
        Some(held) => self_deadlock(held, wanted),
        None if never_ends => {
            "; the key has no TTL any more. If the process that its value names is alive, its next renewal sets \
             one; if that process is gone, remove the key"
                .to_owned()
        }
        None => String::new(),
    };
    let retry_after =
        report.expected_end.filter(|_| !never_ends).map(|end| end.since(client.now()));
    let stays = never_ends || owner.as_deref().is_some_and(outlasts_its_hold);
    let turns = (report.waiting as u32).div_ceil(wanted.at_most()).max(1);
    let queue_time = report.usual_hold.filter(|_| !stays).map(|usual| usual.saturating_mul(turns));
    let queue_time = queue_time.map(|time| time.min(retry_after.unwrap_or(report.assumed_lease)));
    let is_ours = owner.as_deref().is_some_and(|owner| client.instance.made(owner));
    let ahead = match report.ahead {
        0 => String::new(),
        ahead if is_ours => format!("; callers of this process ahead of it: {ahead}"),
        ahead => format!(
            "; callers of this process ahead of it: {ahead}. Processes take turns, however many \
             callers each has: spread the calls evenly, or lengthen the turns with local_handoff"
        ),
    };
    let error = LockError::new(LockErrorKind::Timeout, format!("{text}{hint}{ahead}")).busy();
    error.with_owner(owner).with_retry_after(retry_after).with_queue_time(queue_time)
}

/// The advice for a caller that `wanted` a lock which another call of this process has as `held`.
fn self_deadlock(held: LockKind, wanted: LockKind) -> String {
    let enter = "to re-enter the lock, wrap this call in guard.scope(..), or its task in \
                 LockScope::current().instrument(..)";
    let (cause, remedy) = match held {
        LockKind::Exclusive => ("", enter),
        _ if wanted.at_most() < held.at_most() => {
            (", together with others", "take the stricter lock in the outer call")
        }
        LockKind::Limited(_) => (", and no place is free or a writer comes first", enter),
        LockKind::Shared => {
            (", and this reader is behind a writer, which waits for that call", enter)
        }
    };
    format!(
        "; another call of this process holds it{cause}. If that one waits for this one, this is a \
         likely self-deadlock: {remedy}"
    )
}
