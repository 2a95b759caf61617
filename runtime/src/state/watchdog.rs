//! The renewals of all holds of a client: one schedule of deadlines.
//!
//! The watchdog tracks a hold from its start until its release begins or it is lost. Only tracked
//! holds are renewed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Lock, Renewal, Renewed, StoreError};
use crate::lease::{HoldEnd, Lease};
use crate::observe::by_name::{Call, CountedAs, Counts, LocksByName, NameId, Snapshot};
use crate::protocol::hold::{Granted, HoldState, Loss, Step};
use crate::protocol::schedule::Schedule;
use crate::util::clock::Timestamp;
use crate::util::random::{self, Map};

/// Identifies a watched hold. Never reused: the reply to a renewal may arrive after its hold has
/// ended, and must not be applied to another hold.
pub(crate) type HoldId = u64;

/// The holds of a client.
#[derive(Debug)]
pub(crate) struct Watchdog {
    holds: Map<HoldId, Watched>,
    next_id: HoldId,
    due: Schedule<HoldId>,
    /// Counters of holds and waiters, per lock name.
    pub(crate) by_name: LocksByName,
}

#[derive(Debug)]
struct Watched {
    hold: HoldState,
    lease: Arc<Lease>,
    name: NameId,
    is_term: bool,
    /// Whether it is in the statistics of its name.
    is_counted: bool,
    /// When to report the hold as an `OverlongHold`. `NEVER` once it is reported.
    overlong_at: Timestamp,
    due: Timestamp,
}

/// A hold that lasts for far longer than is usual for its name.
#[derive(Debug)]
pub(crate) struct OverlongHold {
    pub(crate) lease: Arc<Lease>,
    pub(crate) usual: Duration,
}

/// A hold that was lost before its release.
#[derive(Debug)]
pub(crate) struct LostHold {
    pub(crate) lock: Lock,
    pub(crate) end: Loss,
    pub(crate) granted: Granted,
}

/// Renewals to send in one command.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) ids: Vec<HoldId>,
    pub(crate) renewals: Vec<Renewal>,
    /// The earliest deadline among these holds.
    deadline: Timestamp,
    /// Whether the last renewal of one of these holds has failed.
    pub(crate) is_retry: bool,
}

/// Why a renewal was not confirmed.
#[derive(Debug)]
pub(crate) struct RenewalFailure {
    pub(crate) error: StoreError,
    /// Whether the driver stopped waiting, before the store's own timeouts could name a cause.
    pub(crate) is_timeout: bool,
}

/// The grant of a hold, as confirmed by the store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmed {
    pub(crate) granted: Granted,
    /// Whether the current server has confirmed the grant, as far as is known.
    pub(crate) is_sure: bool,
}

impl Watchdog {
    pub(crate) fn new() -> Self {
        let (holds, due) = (random::map(), Schedule::new());
        Self { holds, next_id: 0, due, by_name: LocksByName::new() }
    }

    /// Watches the hold that `call` has begun.
    pub(crate) fn insert(&mut self, hold: HoldState, lease: Arc<Lease>, call: Call<'_>) -> HoldId {
        let id = self.next_id;
        self.next_id += 1;
        self.by_name.timeouts.acquired(lease.lock(), lease.begun_at());
        let (name, is_term) = (self.by_name.id(call.name), call.is_election);
        let counts = self.by_name.get_mut(name);
        let is_counted = !call.is_tentative;
        if is_counted {
            counts.hold_begins(call.begun_at, lease.begun_at());
        }
        let overlong_after =
            if LOGS_OVERLONG_HOLDS && !is_term { counts.overlong_after() } else { None };
        let overlong_at = overlong_after.map_or(Timestamp::NEVER, |after| lease.begun_at() + after);
        let mut watched =
            Watched { hold, lease, name, is_term, is_counted, overlong_at, due: Timestamp::NEVER };
        watched.schedule(id, &mut self.due);
        self.holds.insert(id, watched);
        id
    }

    /// Keeps a tentative hold for its body: it enters the statistics as asked for at `asked_at`, and
    /// its `max_hold` begins.
    pub(crate) fn keep(&mut self, id: HoldId, asked_at: Timestamp, max_hold: Option<Duration>) {
        let Some(watched) = self.holds.get_mut(&id) else { return };
        if let Some(max_hold) = max_hold.filter(|_| watched.lease.over().is_none()) {
            watched.hold.move_max_hold_end(watched.lease.now() + max_hold);
            watched.lease.set_limit(watched.hold.limit());
            watched.schedule(id, &mut self.due);
        }
        watched.is_counted = true;
        self.by_name.get_mut(watched.name).hold_begins(asked_at, watched.lease.begun_at());
    }

    /// Stops watching a hold that is lost or about to be released. Returns its confirmed grant if
    /// it was still watched.
    pub(crate) fn remove(&mut self, id: HoldId, now: Timestamp) -> Option<Confirmed> {
        let mut watched = self.holds.remove(&id)?;
        self.due.set(&mut watched.due, id, Timestamp::NEVER);
        let end = match watched.lease.over_at(now) {
            Some(HoldEnd::Lost(_)) => CountedAs::Lost,
            _ if !watched.is_counted => CountedAs::LetGo,
            _ if watched.is_term => CountedAs::SteppedDown,
            _ => CountedAs::Released,
        };
        self.by_name.get_mut(watched.name).hold_ends(end, watched.lease.begun_at(), now);
        Some(Confirmed { granted: watched.hold.granted(), is_sure: watched.hold.is_sure() })
    }

    /// Processes the holds that are due at `now`. Lost holds go to `ended`, holds to renew to
    /// `renewals`, and holds that have lasted unusually long to `overlong`.
    pub(crate) fn step(
        &mut self,
        now: Timestamp,
        renewals: &mut Vec<(HoldId, Arc<str>)>,
        ended: &mut Vec<LostHold>,
        overlong: &mut Vec<OverlongHold>,
    ) {
        while let Some(id) = self.due.pop(now) {
            let Some(watched) = self.holds.get_mut(&id) else { continue };
            watched.due = Timestamp::NEVER;
            let counts = self.by_name.get_mut(watched.name);
            if watched.overlong_at <= now {
                watched.overlong_at = Timestamp::NEVER;
                if let Some(usual) = counts.usual_hold() {
                    overlong.push(OverlongHold { lease: Arc::clone(&watched.lease), usual });
                }
            }
            match watched.hold.step(now) {
                Step::Lose(end) => {
                    watched.lease.end(end);
                    let (lock, granted) = (watched.lease.lock().clone(), watched.hold.granted());
                    ended.push(LostHold { lock, end, granted });
                    counts.hold_ends(CountedAs::Lost, watched.lease.begun_at(), now);
                    self.holds.remove(&id);
                }
                Step::Wait(_) => watched.schedule(id, &mut self.due),
                Step::Renew => {
                    renewals.push((id, Arc::clone(watched.lease.key())));
                    watched.schedule(id, &mut self.due);
                }
            }
        }
    }

    /// Builds the renewals to send at `now` for `ids`, skipping holds that have ended meanwhile.
    pub(crate) fn batch(&mut self, ids: Vec<HoldId>, now: Timestamp) -> Batch {
        let mut batch = Batch::new();
        for id in ids {
            let Some(watched) = self.holds.get_mut(&id) else { continue };
            if let Some(lease) = watched.hold.next_renewal(now) {
                let renewal = Renewal::new(watched.lease.lock().clone(), lease);
                batch.add(id, renewal, watched.hold.deadline());
                batch.is_retry |= watched.lease.renewal_failure().is_some();
            }
        }
        batch
    }

    /// Records the outcome of a renewal to `lease` sent at `sent_at`. Returns whether the reply
    /// shows that the hold is lost.
    #[must_use]
    pub(crate) fn renewed(
        &mut self,
        id: HoldId,
        reply: Result<Renewed, &RenewalFailure>,
        sent_at: Timestamp,
        lease: Duration,
        now: Timestamp,
    ) -> bool {
        // A hold that is not here was released or lost meanwhile.
        let Some(watched) = self.holds.get_mut(&id) else { return false };
        let counts = self.by_name.get_mut(watched.name);
        match reply {
            Ok(Renewed::Renewed) => {
                counts.renewed += 1;
                watched.lease.set_renewal_failure(None);
                watched.hold.renewed(sent_at, lease);
                watched.lease.extend_to(watched.hold.deadline());
            }
            Ok(Renewed::Foreign | Renewed::Gone | Renewed::Taken) => {
                watched.lease.end(Loss::Taken);
                self.remove(id, now);
                return true;
            }
            Ok(Renewed::Unanswered) | Err(_) => {
                counts.failed_renewals += 1;
                // Towards the deadline a try has next to no time, which must not hide the cause.
                if let Err(failure) = reply
                    && !(failure.is_timeout && watched.lease.renewal_failure().is_some())
                {
                    watched.lease.set_renewal_failure(Some(failure.error.clone()));
                }
                watched.hold.failed(now);
            }
        }
        watched.schedule(id, &mut self.due);
        false
    }

    /// See [`HoldState::covering`]. `None` once the hold has ended.
    pub(crate) fn covering(&self, id: HoldId, lease: Duration, now: Timestamp) -> Option<Duration> {
        Some(self.holds.get(&id)?.hold.covering(lease, now))
    }

    /// The owner renewed its hold itself, to `lease` from now on.
    pub(crate) fn extended(&mut self, id: HoldId, sent_at: Timestamp, lease: Duration) {
        let Some(watched) = self.holds.get_mut(&id) else { return };
        watched.hold.set_lease(lease);
        watched.hold.renewed(sent_at, lease);
        watched.lease.extend_to(watched.hold.deadline());
        watched.schedule(id, &mut self.due);
    }

    /// Makes the key of a hold stay until `end` at least, whenever the hold ends.
    pub(crate) fn keep_until(&mut self, id: HoldId, end: Timestamp) {
        let Some(watched) = self.holds.get_mut(&id) else { return };
        watched.lease.stay_until(end);
        watched.lease.ask_until(end);
        watched.hold.extend_min_hold(end);
        watched.schedule(id, &mut self.due);
    }

    /// Renews all holds after a lost connection: the next one may lead to a server that does not
    /// know them.
    pub(crate) fn interrupted(&mut self, now: Timestamp) {
        for (id, watched) in &mut self.holds {
            watched.hold.doubt(now);
            watched.schedule(*id, &mut self.due);
        }
    }

    /// Renews the holds of `key` at once, because another owner may have the lock.
    pub(crate) fn verify(&mut self, key: &str, now: Timestamp) {
        for (id, watched) in &mut self.holds {
            if **watched.lease.key() == *key {
                watched.hold.doubt(now);
                watched.schedule(*id, &mut self.due);
            }
        }
    }

    /// The counters for the name of a hold. `None` once the hold has ended.
    pub(crate) fn counts_of(&mut self, id: HoldId) -> Option<&mut Counts> {
        Some(self.by_name.get_mut(self.holds.get(&id)?.name))
    }

    pub(crate) fn leases(&self) -> Vec<Arc<Lease>> {
        self.holds.values().map(|watched| Arc::clone(&watched.lease)).collect()
    }

    /// The leases of all holds, each with the name of its lock and whether it is a leader's term.
    pub(crate) fn named_leases(&self) -> impl Iterator<Item = (NameId, bool, &Arc<Lease>)> {
        self.holds.values().map(|watched| (watched.name, watched.is_term, &watched.lease))
    }

    /// The statistics per lock name, in a stable order.
    pub(crate) fn snapshots(&self, now: Timestamp) -> Vec<Snapshot> {
        let mut snapshots = self.by_name.snapshots(now);
        for (name, _, lease) in self.named_leases() {
            let snapshot = &mut snapshots[name.index()];
            snapshot.held += 1;
            snapshot.oldest_hold = snapshot.oldest_hold.max(Some(now.since(lease.begun_at())));
        }
        snapshots
    }

    /// Retries renewals after the driver died and their replies were lost.
    pub(crate) fn restart(&mut self, now: Timestamp) {
        for (id, watched) in &mut self.holds {
            watched.hold.failed(now);
            self.due.set(&mut watched.due, *id, Timestamp::ZERO);
        }
    }

    /// Ends every hold. Returns their locks.
    pub(crate) fn shut_down(&mut self) -> Vec<Lock> {
        self.due = Schedule::new();
        let mut ended = Vec::new();
        for (_, watched) in self.holds.drain() {
            watched.lease.end(Loss::ShutDown);
            let (begun_at, now) = (watched.lease.begun_at(), watched.lease.now());
            self.by_name.get_mut(watched.name).hold_ends(CountedAs::Lost, begun_at, now);
            ended.push(watched.lease.lock().clone());
        }
        ended
    }

    pub(crate) fn next_due(&self) -> Timestamp {
        self.due.next()
    }
}

impl Watched {
    /// Schedules the next check of this hold in `due`.
    fn schedule(&mut self, id: HoldId, due: &mut Schedule<HoldId>) {
        due.set(&mut self.due, id, self.hold.next_step().min(self.overlong_at));
    }
}

impl Batch {
    fn new() -> Self {
        Self { ids: Vec::new(), renewals: Vec::new(), deadline: Timestamp::NEVER, is_retry: false }
    }

    fn add(&mut self, id: HoldId, renewal: Renewal, deadline: Timestamp) {
        self.ids.push(id);
        self.renewals.push(renewal);
        self.deadline = self.deadline.min(deadline);
    }

    /// Splits the batch by shard. `shard_of` returns the shard of a key.
    pub(crate) fn split(self, shard_of: impl Fn(&str) -> usize) -> impl Iterator<Item = Self> {
        let mut parts = BTreeMap::new();
        for (id, renewal) in self.ids.into_iter().zip(self.renewals) {
            let part = parts.entry(shard_of(&renewal.lock.key));
            let part = part.or_insert_with(|| Self { is_retry: self.is_retry, ..Self::new() });
            part.add(id, renewal, self.deadline);
        }
        parts.into_values()
    }

    /// How long to wait for an answer from `now` on, so that there is time for another try.
    pub(crate) fn patience(&self, now: Timestamp) -> Duration {
        self.deadline.since(now) / 3
    }
}

/// Without tracing, nothing would report overlong holds.
const LOGS_OVERLONG_HOLDS: bool = cfg!(feature = "tracing");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::name::Name;
    use crate::util::clock::Clock;

    const LEASE: Duration = Duration::from_secs(10);

    fn insert(watchdog: &mut Watchdog, key: &str) -> (HoldId, Arc<Lease>) {
        let now = Clock::Boot.now();
        let hold = HoldState::new(Granted::new(now, LEASE), now, None);
        let lock = Lock::new(key.into(), format!("test/{key}").into());
        let lease = Arc::new(Lease::new(lock, Clock::Boot, now, &hold, None));
        let call =
            Call { name: &Name::UNNAMED, begun_at: now, is_election: false, is_tentative: false };
        (watchdog.insert(hold, Arc::clone(&lease), call), lease)
    }

    /// Checks each kind of reply against holds that began after the renewal was sent.
    #[test]
    fn late_renewal_of_an_ended_hold_changes_no_other_hold() {
        let error = StoreError::unavailable("down");
        let failure = RenewalFailure { error, is_timeout: false };
        let replies = [Ok(Renewed::Renewed), Ok(Renewed::Gone), Ok(Renewed::Taken), Err(&failure)];
        for reply in replies {
            let mut watchdog = Watchdog::new();
            let (first, _) = insert(&mut watchdog, "first");
            let (ended, _) = insert(&mut watchdog, "ended");
            watchdog.remove(ended, Clock::Boot.now());
            watchdog.remove(first, Clock::Boot.now());
            let others = ["second", "third", "fourth"].map(|key| insert(&mut watchdog, key));
            let before = others.each_ref().map(|(_, lease)| lease.deadline());
            let next_due = watchdog.next_due();

            let now = Clock::Boot.now();
            assert!(!watchdog.renewed(ended, reply, now, 6 * LEASE, now), "{reply:?}");

            assert_eq!(others.each_ref().map(|(_, lease)| lease.deadline()), before, "{reply:?}");
            assert!(others.iter().all(|(_, lease)| lease.over().is_none()), "{reply:?}");
            assert_eq!(watchdog.next_due(), next_due, "{reply:?}");
        }
    }
}
