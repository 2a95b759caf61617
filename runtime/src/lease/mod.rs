//! The shared view of one hold: for the future that polls the locked function, the watchdog, and every
//! [`HeldLock`](crate::HeldLock).
//!
//! All atomics of a hold are here. The deadline only ever grows while the hold lives, and the
//! first end is final: a hold that was lost or released never becomes valid again.

pub(crate) mod fate;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use self::fate::FateCell;
use crate::backend::{Lock, Occupant, StoreError};
use crate::error::{LockError, LockErrorKind};
use crate::protocol::hold::{HoldState, Loss};
use crate::protocol::releases::Stay;
use crate::util::clock::{Clock, Timestamp, nanos};
use crate::util::mutex::Mutex;

/// The shared state of one hold: its lock, how long it is valid, and how it ended.
pub(crate) struct Lease {
    lock: Lock,
    clock: Clock,
    begun_at: Timestamp,
    /// The local deadline in nanoseconds of `clock`.
    ///
    /// Relaxed, since no other memory is read by it. A reader that misses a renewal sees an earlier
    /// deadline, which is the safe side.
    deadline: AtomicU64,
    /// The margin for clock drift between `deadline` and the end of the lease, in nanoseconds. Relaxed: it
    /// only decides the wording of a loss.
    drift_margin: AtomicU64,
    /// One of the constants below.
    ///
    /// AcqRel on the one transition away from HELD: a reader that sees the end also sees everything
    /// that was done before it.
    state: AtomicU8,
    /// Whether the work under the lock should end, although the lock stays valid.
    ///
    /// Relaxed, since no other memory is read by it. A waiter is notified after the write.
    is_told_to_stop: AtomicBool,
    /// Like `is_told_to_stop`, but a shutdown still grants that work the locks for its last piece.
    is_asked_to_wind_up: AtomicBool,
    /// Whether that work has ever asked if it should end. Relaxed, since no other memory is read by it.
    has_asked_whether_to_stop: AtomicBool,
    /// Whether the call or the reporter has counted the loss of this hold in the metrics.
    ///
    /// Relaxed, since no other memory is read by it, and only one swap can find it unset.
    is_loss_counted: AtomicBool,
    fate: FateCell,
    /// The fencing token. Zero while the hold has none.
    ///
    /// AcqRel on the one transition away from zero: the first token counts for the whole hold.
    token: AtomicU64,
    /// When `max_hold` ends, less any margin for clock drift, in nanoseconds of `clock`. Relaxed: it
    /// changes only before the locked function begins.
    limit: AtomicU64,
    /// Until when the key stays in the store, also after the release: the end of `min_hold` in nanoseconds of
    /// `clock`, or zero. When the hold ends, `settles_until` may move it.
    ///
    /// Relaxed, since no other memory is read by it.
    stays_until: AtomicU64,
    /// Until when a statement of a function that was cut off may still take effect, in nanoseconds of
    /// `clock`, or zero. Unlike `min_hold`, the holder cannot give this up.
    ///
    /// Relaxed: the function's entry into the hold ends after the write, which orders the next nested call
    /// and the end of the hold after it.
    settles_until: AtomicU64,
    /// The latest end that an `extend` or a nested `min_hold` has asked for, in nanoseconds of `clock`,
    /// or zero. The store may keep the lock until then even if the request got no reply, so a release
    /// must be retried for that long. Relaxed, since no other memory is read by it.
    asked_until: AtomicU64,
    /// The state that only few holds need. It shares one mutex, to keep a `Lease` small.
    rare: Mutex<Rare>,
}

#[derive(Default)]
struct Rare {
    /// Wakes the tasks that wait for the end. The first of them creates it.
    ///
    /// A waiter clones this under the mutex, and then reads `state`. `finish` writes `state` and clones
    /// this under the same mutex. So the waiter either sees the end, or is woken.
    ended: Option<Arc<Notify>>,
    /// Why renewals have failed since the last that succeeded.
    renewal_failure: Option<Arc<StoreError>>,
    /// How many nanoseconds after its deadline or `max_hold` the hold was found to be lost.
    overdue: u64,
    /// Until when no nested call begins, since a function was cut off.
    nested_calls_from: Timestamp,
}

impl Lease {
    /// The lease of a hold that begins at `now`.
    pub(crate) fn new(
        lock: Lock,
        clock: Clock,
        now: Timestamp,
        hold: &HoldState,
        token: Option<u64>,
    ) -> Self {
        Self {
            lock,
            clock,
            begun_at: now,
            deadline: AtomicU64::new(hold.deadline().as_nanos()),
            drift_margin: AtomicU64::new(hold.granted().drift_margin()),
            state: AtomicU8::new(HELD),
            is_told_to_stop: AtomicBool::new(false),
            is_asked_to_wind_up: AtomicBool::new(false),
            has_asked_whether_to_stop: AtomicBool::new(false),
            is_loss_counted: AtomicBool::new(false),
            fate: FateCell::new(),
            token: AtomicU64::new(token.unwrap_or(0)),
            limit: AtomicU64::new(hold.limit().as_nanos()),
            stays_until: AtomicU64::new(hold.min_hold_end().as_nanos()),
            settles_until: AtomicU64::new(0),
            asked_until: AtomicU64::new(0),
            rare: Mutex::default(),
        }
    }

    /// Moves the deadline after a confirmed renewal.
    pub(crate) fn follow(&self, hold: &HoldState) {
        self.deadline.fetch_max(hold.deadline().as_nanos(), Ordering::Relaxed);
        self.drift_margin.store(hold.granted().drift_margin(), Ordering::Relaxed);
    }

    /// Why the last renewal failed, if it did.
    pub(crate) fn renewal_failure(&self) -> Option<Arc<StoreError>> {
        self.rare.lock().renewal_failure.clone()
    }

    /// Does nothing once the hold has ended, so that its warning and its errors give the same cause.
    pub(crate) fn set_renewal_failure(&self, error: Option<StoreError>) {
        let mut rare = self.rare.lock();
        if self.state.load(Ordering::Acquire) == HELD {
            rare.renewal_failure = error.map(Arc::new);
        }
    }

    /// What is known about the cause of `loss`, beyond its kind.
    ///
    /// The driver wakes at the deadline, which is one drift margin before the lease ends. So a loss that is
    /// noticed more than that margin late shows that this process did not run.
    pub(crate) fn cause(&self, loss: Loss) -> Option<String> {
        let rare = self.rare.lock();
        let of_store = match loss {
            Loss::Expired => rare.renewal_failure.as_ref().map(|error| &*error.message),
            Loss::Limit => None,
            Loss::ShutDown => return None,
            Loss::Taken(occupant) => Some(occupant.text()),
        };
        let pause = (rare.overdue >= self.drift_margin.load(Ordering::Relaxed)).then(|| {
            let late = Duration::from_nanos(rare.overdue);
            format!("this process was paused or starved, and noticed the loss {late:.1?} late")
        });
        match (pause, of_store) {
            (Some(pause), Some(text)) => Some(format!("{pause}; also, {text}")),
            (None, None) if loss == Loss::Expired => {
                Some("no renewal failed, but none was answered in time".to_owned())
            }
            (pause, text) => pause.or_else(|| text.map(str::to_owned)),
        }
    }

    /// Ends the hold, unless it has ended.
    pub(crate) fn end(&self, end: Loss) {
        let state = match end {
            Loss::Expired => EXPIRED,
            Loss::Limit => LIMIT,
            Loss::ShutDown => SHUT_DOWN,
            Loss::Taken(Occupant::Foreign) => FOREIGN,
            Loss::Taken(Occupant::Nobody) => GONE,
            Loss::Taken(Occupant::Other) => TAKEN,
        };
        self.finish(state, self.now().since(self.deadline().min(self.limit())));
    }

    /// Ends the hold since its owner releases it. False if it had ended before.
    pub(crate) fn release(&self) -> bool {
        self.finish(RELEASED, Duration::ZERO)
    }

    /// Returns true only to its first caller, which must then count the loss in the metrics.
    pub(crate) fn mark_loss_counted(&self) -> bool {
        !self.is_loss_counted.swap(true, Ordering::Relaxed)
    }

    /// What a loss means for the function that took the lock.
    #[inline]
    pub(crate) fn fate(&self) -> &FateCell {
        &self.fate
    }

    pub(crate) fn tell_to_stop(&self) {
        self.is_told_to_stop.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_told_to_stop(&self) -> bool {
        self.is_told_to_stop.load(Ordering::Relaxed)
    }

    pub(crate) fn ask_to_wind_up(&self) {
        self.is_asked_to_wind_up.store(true, Ordering::Relaxed);
    }

    /// Whether the work was told to stop, or asked to wind up.
    pub(crate) fn should_stop(&self) -> bool {
        self.is_told_to_stop() || self.is_asked_to_wind_up.load(Ordering::Relaxed)
    }

    pub(crate) fn note_that_work_asks_whether_to_stop(&self) {
        self.has_asked_whether_to_stop.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_asked_whether_to_stop(&self) -> bool {
        self.has_asked_whether_to_stop.load(Ordering::Relaxed)
    }

    /// How the hold ended, if it has. Looks at the clock, so that this is right even if the process
    /// was frozen until now.
    pub(crate) fn over(&self) -> Option<HoldEnd> {
        self.over_at(self.now())
    }

    /// As [`over`](Self::over), for a caller that has just looked at the clock of the lease.
    pub(crate) fn over_at(&self, now: Timestamp) -> Option<HoldEnd> {
        let is_held = self.state.load(Ordering::Acquire) == HELD;
        if is_held && now < self.limit() && now < self.deadline() {
            return None;
        }
        if is_held {
            self.run_out(now);
        }
        Some(match self.state.load(Ordering::Acquire) {
            LIMIT => HoldEnd::Lost(Loss::Limit),
            SHUT_DOWN => HoldEnd::Lost(Loss::ShutDown),
            FOREIGN => HoldEnd::Lost(Loss::Taken(Occupant::Foreign)),
            GONE => HoldEnd::Lost(Loss::Taken(Occupant::Nobody)),
            TAKEN => HoldEnd::Lost(Loss::Taken(Occupant::Other)),
            RELEASED => HoldEnd::Released,
            _ => HoldEnd::Lost(Loss::Expired),
        })
    }

    /// Ends a hold whose time is up at `now`.
    #[cold]
    fn run_out(&self, now: Timestamp) {
        self.end(if now >= self.limit() { Loss::Limit } else { Loss::Expired });
    }

    /// How long the hold is valid without another renewal.
    pub(crate) fn remaining(&self) -> Duration {
        match self.over() {
            None => self.deadline().min(self.limit()).since(self.now()),
            Some(_) => Duration::ZERO,
        }
    }

    /// The fencing token, if the hold has one yet.
    pub(crate) fn token(&self) -> Option<u64> {
        Some(self.token.load(Ordering::Acquire)).filter(|token| *token != 0)
    }

    /// Notes a token that the store has issued. Returns the hold's token, which is the first one.
    pub(crate) fn set_token(&self, issued: u64) -> u64 {
        match self.token.compare_exchange(0, issued, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => issued,
            Err(first) => first,
        }
    }

    pub(crate) fn deadline(&self) -> Timestamp {
        Timestamp::from_nanos(self.deadline.load(Ordering::Relaxed))
    }

    /// Completes when the hold ends. Check [`over`](Self::over) after calling this: the future
    /// misses an earlier end.
    pub(crate) fn ended(&self) -> OwnedNotified {
        Arc::clone(self.rare.lock().ended.get_or_insert_default()).notified_owned()
    }

    /// The time by the clock of the deadline.
    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    pub(crate) fn begun_at(&self) -> Timestamp {
        self.begun_at
    }

    /// For how long the lock has been held.
    pub(crate) fn age(&self) -> Duration {
        self.now().since(self.begun_at)
    }

    /// When `max_hold` ends.
    pub(crate) fn limit(&self) -> Timestamp {
        Timestamp::from_nanos(self.limit.load(Ordering::Relaxed))
    }

    pub(crate) fn set_limit(&self, limit: Timestamp) {
        self.limit.store(limit.as_nanos(), Ordering::Relaxed);
    }

    /// Until when the key stays in the store, also after the release.
    pub(crate) fn stay(&self) -> Option<Stay> {
        let until = Timestamp::from_nanos(self.stays_until.load(Ordering::Relaxed));
        (until != Timestamp::ZERO)
            .then(|| Stay { until, is_settling: until == self.settles_until() })
    }

    /// For how long the key would stay in the store if the lock were released now.
    pub(crate) fn stays_for(&self) -> Duration {
        self.stay().map_or(Duration::ZERO, |stay| stay.until.since(self.now()))
    }

    /// Makes the key stay in the store until `end` at least.
    pub(crate) fn stay_until(&self, end: Timestamp) {
        self.stays_until.fetch_max(end.as_nanos(), Ordering::Relaxed);
    }

    /// Gives up `min_hold`: the release frees the lock at once.
    pub(crate) fn give_up_min_hold(&self) {
        self.stays_until.store(0, Ordering::Relaxed);
    }

    /// Keeps other holders out until `end`, and nested calls until `end_for_nested`.
    pub(crate) fn linger(&self, end: Timestamp, end_for_nested: Timestamp) {
        let from = &mut self.rare.lock().nested_calls_from;
        *from = end_for_nested.max(*from);
        self.settles_until.fetch_max(end.as_nanos(), Ordering::Relaxed);
    }

    /// Until when other holders must stay out, since a function was cut off. Zero if none was.
    pub(crate) fn settles_until(&self) -> Timestamp {
        Timestamp::from_nanos(self.settles_until.load(Ordering::Relaxed))
    }

    /// How long a nested call must still wait, since a function was cut off.
    #[inline]
    pub(crate) fn delay_of_nested_calls(&self) -> Option<Duration> {
        if self.settles_until() == Timestamp::ZERO {
            return None;
        }
        let from = self.rare.lock().nested_calls_from;
        Some(from.since(self.now())).filter(|left| !left.is_zero())
    }

    /// For how long nested calls have been let in, since a function that was cut off last kept them out.
    pub(crate) fn nested_calls_free_for(&self) -> Duration {
        if self.settles_until() == Timestamp::ZERO {
            return Duration::MAX;
        }
        self.now().since(self.rare.lock().nested_calls_from)
    }

    /// Records that a renewal to `end` is about to be sent.
    pub(crate) fn ask_until(&self, end: Timestamp) {
        self.asked_until.fetch_max(end.as_nanos(), Ordering::Relaxed);
    }

    pub(crate) fn asked_until(&self) -> Timestamp {
        Timestamp::from_nanos(self.asked_until.load(Ordering::Relaxed))
    }

    pub(crate) fn lock(&self) -> &Lock {
        &self.lock
    }

    pub(crate) fn key(&self) -> &Arc<str> {
        &self.lock.key
    }

    fn finish(&self, state: u8, overdue: Duration) -> bool {
        // Locked first, so that whoever sees the end also finds how late it was.
        let mut rare = self.rare.lock();
        if self.state.compare_exchange(HELD, state, Ordering::AcqRel, Ordering::Acquire).is_err() {
            return false;
        }
        rare.overdue = nanos(overdue);
        let ended = rare.ended.clone();
        drop(rare);
        if let Some(ended) = ended {
            ended.notify_waiters();
        }
        true
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("lock", &self.lock)
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}

/// How a hold ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HoldEnd {
    Lost(Loss),
    Released,
}

impl HoldEnd {
    /// The error for a locked function whose `lease` has ended in this way. `completed` says whether
    /// the function returned by itself, perhaps with an error, instead of being stopped.
    #[cold]
    pub(crate) fn error(self, lease: &Lease, completed: bool) -> LockError {
        let (kind, message) = match self {
            Self::Lost(Loss::Expired) => (
                LockErrorKind::Lost { completed },
                "lock lost: no renewal was confirmed before the lease ran out",
            ),
            Self::Lost(Loss::Limit) => {
                (LockErrorKind::HoldLimit, "lock given up: it was held for all of max_hold")
            }
            Self::Lost(Loss::ShutDown) => {
                (LockErrorKind::ShutDown, "lock given up: the client was shut down")
            }
            Self::Lost(Loss::Taken(_)) => (
                LockErrorKind::Lost { completed },
                "lock lost: the store reports that it is gone, or has another holder",
            ),
            Self::Released => (LockErrorKind::Lost { completed }, "lock released already"),
        };
        let mut error = LockError::new(kind, message).with_key(lease.key()).interrupting_work();
        if completed {
            error = error.continued(
                "; the work ended but may not be done, and another holder may have run concurrently",
            );
        }
        let Self::Lost(loss) = self else { return error };
        let failure = lease.renewal_failure().filter(|_| loss == Loss::Expired);
        let source = failure.and_then(|failure| failure.source.clone());
        match lease.cause(loss) {
            Some(cause) => error.with_source(StoreError { source, ..StoreError::transient(cause) }),
            None => error,
        }
    }
}

const HELD: u8 = 0;
const EXPIRED: u8 = 1;
const LIMIT: u8 = 2;
const RELEASED: u8 = 3;
const SHUT_DOWN: u8 = 4;
const TAKEN: u8 = 5;
const GONE: u8 = 6;
const FOREIGN: u8 = 7;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::protocol::hold::Granted;

    const LEASE: Duration = Duration::from_secs(10);

    fn lease(max_hold: Option<Duration>) -> Lease {
        let hold = HoldState::new(Granted::new(Timestamp::ZERO, LEASE), Timestamp::ZERO, max_hold);
        Lease::new(
            Lock::new("k".into(), "test/1".into()),
            Clock::Boot,
            Timestamp::ZERO,
            &hold,
            None,
        )
    }

    #[test]
    fn hold_ends_at_max_hold_without_waiting_for_the_driver() {
        let lease = lease(Some(LEASE / 2));

        assert_eq!(lease.over_at(Timestamp::ZERO + LEASE / 4), None);
        assert_eq!(lease.over_at(lease.limit()), Some(HoldEnd::Lost(Loss::Limit)));
    }

    #[test]
    fn late_check_reports_max_hold_rather_than_an_expired_lease() {
        let lease = lease(Some(LEASE / 2));

        assert_eq!(lease.over_at(Timestamp::ZERO + 2 * LEASE), Some(HoldEnd::Lost(Loss::Limit)));
    }

    #[test]
    fn end_wakes_all_who_wait_for_it() {
        let lease = lease(None);
        let waiting = [lease.ended(), lease.ended()];

        lease.end(Loss::Taken(Occupant::Other));

        assert_eq!(waiting.map(FutureExt::now_or_never), [Some(()); 2]);
    }

    #[test]
    fn renewal_that_fails_after_the_loss_does_not_change_its_cause() {
        let lease = lease(None);
        lease.set_renewal_failure(Some(StoreError::transient("before")));
        lease.finish(EXPIRED, Duration::ZERO);

        lease.set_renewal_failure(Some(StoreError::transient("after")));

        assert_eq!(lease.cause(Loss::Expired).as_deref(), Some("before"));
    }

    /// The margin is about 0.1 s for a lease of 10 s, and 36 s for one of an hour.
    #[test]
    fn pause_is_judged_by_the_drift_margin_of_the_latest_lease() {
        let is_called_a_pause = |renewed_to| {
            let lease = lease(None);
            let granted = Granted::new(Timestamp::ZERO, renewed_to);
            lease.follow(&HoldState::new(granted, Timestamp::ZERO, None));
            lease.finish(EXPIRED, Duration::from_secs(1));
            lease.cause(Loss::Expired).unwrap().contains("paused")
        };

        assert!(is_called_a_pause(LEASE));
        assert!(!is_called_a_pause(Duration::from_hours(1)));
    }

    /// No renewal shortens a TTL, so the store keeps the lock for the longer one.
    #[test]
    fn shorter_renewal_does_not_hide_a_longer_one() {
        let lease = lease(None);

        lease.ask_until(Timestamp::ZERO + 2 * LEASE);
        lease.ask_until(Timestamp::ZERO + LEASE);

        assert_eq!(lease.asked_until(), Timestamp::ZERO + 2 * LEASE);
    }
}
