//! A ballot is the value that one round writes to the nodes to take a lock, with a record of the
//! nodes on which it may still exist.
//!
//! Each round that takes a lock writes a value of its own, `<owner>~<round>`. Invariants:
//!
//! 1. Once a delete of a value may have been sent, the ballot has ended and starts no request that
//!    could set the value. So a late delete, on any connection, never removes a value in use.
//! 2. If the value of an ended ballot may exist on a node, its delete is retried until a reply
//!    proves that the value is gone and cannot be set again, or until its lease has expired.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Lock, Renewal};
use crate::util::clock::Timestamp;
use crate::util::mutex::{Mutex, MutexGuard};

/// The value that a round writes to all nodes.
pub(super) struct Ballot {
    /// The lock as the nodes know it.
    pub(super) lock: Lock,
    state: Mutex<State>,
}

/// The client's knowledge of a ballot's value on each node.
#[cfg_attr(test, derive(Clone, Debug, PartialEq, Eq, Hash))]
pub(super) struct State {
    over: bool,
    /// The longest lease that was asked for.
    lease: Duration,
    traces: Vec<Trace>,
}

/// The client's knowledge of a ballot's value on one node.
#[derive(Clone, Copy)]
#[cfg_attr(test, derive(Debug, PartialEq, Eq, Hash))]
struct Trace {
    /// The number of requests in flight that may set the value.
    in_flight: u32,
    /// The time until which a request that got no reply may still take effect.
    doubt_until: Timestamp,
    is_set: bool,
}

impl State {
    pub(super) fn new(nodes: usize) -> Self {
        let nothing = Trace { in_flight: 0, doubt_until: Timestamp::ZERO, is_set: false };
        Self { over: false, lease: Duration::ZERO, traces: vec![nothing; nodes] }
    }

    /// Registers a request that sets the value on `node` for `lease`. Returns false if the ballot
    /// has ended: the request must not be sent.
    #[must_use]
    pub(super) fn begin(&mut self, node: usize, lease: Duration) -> bool {
        if self.over {
            return false;
        }
        self.lease = self.lease.max(lease);
        self.traces[node].in_flight += 1;
        true
    }

    /// Records the reply to a request from `begin`. `is_set` is whether the node now has the value.
    pub(super) fn answered(&mut self, node: usize, is_set: bool) {
        let trace = &mut self.traces[node];
        trace.in_flight -= 1;
        trace.is_set |= is_set;
    }

    /// Records that a request will get no reply. It may still take effect within one lease.
    pub(super) fn unanswered(&mut self, node: usize, now: Timestamp) {
        let until = now + self.lease;
        let trace = &mut self.traces[node];
        trace.in_flight -= 1;
        trace.doubt_until = trace.doubt_until.max(until);
        // If the request takes effect late, the value outlasts `doubt_until`.
        trace.is_set = true;
    }

    /// Ends the ballot. No new request may set the value, so it is safe to delete.
    pub(super) fn end(&mut self) {
        self.over = true;
    }

    pub(super) fn is_over(&self) -> bool {
        self.over
    }

    /// Records that a request sent at `now` found the value absent from `node`, or deleted it.
    pub(super) fn found_gone(&mut self, node: usize, now: Timestamp) {
        let trace = &mut self.traces[node];
        let may_come = trace.in_flight > 0 || trace.doubt_until > now;
        trace.is_set &= may_come;
    }

    /// Whether a delete must reach `node` at or after `now`.
    pub(super) fn may_exist(&self, node: usize, now: Timestamp) -> bool {
        self.traces[node].is_set || !self.is_certain(node, now)
    }

    /// Whether a delete sent to `node` at `now` is final: no request can set the value afterwards.
    pub(super) fn is_certain(&self, node: usize, now: Timestamp) -> bool {
        let trace = self.traces[node];
        self.over && trace.in_flight == 0 && trace.doubt_until <= now
    }

    /// The time until which a request sent to `node` may still take effect.
    pub(super) fn last_effect(&self, node: usize, now: Timestamp) -> Timestamp {
        let trace = self.traces[node];
        if trace.in_flight > 0 { now + self.lease } else { trace.doubt_until }
    }

    /// The time by which a value that is set no later than `now` has expired.
    pub(super) fn until(&self, now: Timestamp) -> Timestamp {
        now + self.lease
    }
}

impl Ballot {
    fn new(lock: Lock, nodes: usize) -> Self {
        Self { lock, state: Mutex::new(State::new(nodes)) }
    }

    /// An ended ballot for the owner's places in the queues, so that they are deleted like a value.
    pub(super) fn of_place(owner: &Lock, nodes: usize, keep: Duration) -> Arc<Self> {
        let mut state = State::new(nodes);
        state.over = true;
        state.lease = keep;
        state.traces.iter_mut().for_each(|trace| trace.is_set = true);
        Arc::new(Self { lock: owner.clone(), state: Mutex::new(state) })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// The current ballot of each owner.
pub(super) struct Ballots {
    nodes: usize,
    owners: HashMap<Lock, Entry>,
    next_round: u64,
    /// The calls of `begin` left until the next sweep for expired owners that never released.
    until_sweep: usize,
}

struct Entry {
    ballot: Option<Arc<Ballot>>,
    /// Rounds in a row that nobody won.
    splits: u32,
    /// How long the owner's places in the queues last, if it took any.
    place: Option<Duration>,
    /// The time by which the owner's values and places have expired, even without a release.
    until: Timestamp,
    /// The latest end that was asked for the ballot's value, on which its holder may count.
    leased_until: Timestamp,
}

impl Ballots {
    pub(super) fn new(nodes: usize) -> Self {
        Self { nodes, owners: HashMap::new(), next_round: 1, until_sweep: MIN_SWEEP }
    }

    /// The ballot for a new round: the owner's previous ballot unless it has ended, else a new one.
    pub(super) fn begin(&mut self, lock: &Lock, until: Timestamp, now: Timestamp) -> Arc<Ballot> {
        self.make_room(now);
        let entry = self.owners.entry(lock.clone()).or_insert(Entry {
            ballot: None,
            splits: 0,
            place: None,
            until,
            leased_until: until,
        });
        entry.until = entry.until.max(until);
        if let Some(ballot) = entry.ballot.as_ref().filter(|ballot| !ballot.state().over) {
            entry.leased_until = entry.leased_until.max(until);
            return Arc::clone(ballot);
        }
        entry.leased_until = until;
        let owner = format!("{}~{}", lock.owner, self.next_round).into();
        self.next_round += 1;
        let ballot = Arc::new(Ballot::new(Lock::new(Arc::clone(&lock.key), owner), self.nodes));
        entry.ballot = Some(Arc::clone(&ballot));
        ballot
    }

    /// The ballot under which the owner has the lock, or may have it.
    pub(super) fn live(&self, lock: &Lock) -> Option<Arc<Ballot>> {
        let ballot = self.owners.get(lock)?.ballot.as_ref()?;
        (!ballot.state().over).then(|| Arc::clone(ballot))
    }

    /// Records a renewal that is sent at `now`. Returns when the lock ends after it.
    pub(super) fn keep(&mut self, renewal: &Renewal, now: Timestamp) -> Timestamp {
        let until = now + renewal.lease;
        let Some(entry) = self.owners.get_mut(&renewal.lock) else { return until };
        entry.until = entry.until.max(until);
        entry.leased_until = if renewal.shortens { until } else { entry.leased_until.max(until) };
        if let Some(ballot) = &entry.ballot {
            let mut state = ballot.state();
            state.lease = state.lease.max(renewal.lease);
        }
        entry.leased_until
    }

    /// Records that the owner may take places in the queues, which last for `keep`.
    pub(super) fn queues(&mut self, lock: &Lock, keep: Duration, now: Timestamp) {
        if let Some(entry) = self.owners.get_mut(lock) {
            entry.place = Some(keep);
            entry.until = entry.until.max(now + keep);
        }
    }

    /// Records a lost round; `split` means that no owner had a majority. Returns the number of
    /// consecutive splits before this round.
    pub(super) fn lost(&mut self, lock: &Lock, split: bool) -> u32 {
        let Some(entry) = self.owners.get_mut(lock) else { return 0 };
        let before = entry.splits;
        entry.splits = if split { before.saturating_add(1) } else { 0 };
        before
    }

    /// Ends the owner's last ballot and returns it, with a ballot for its places if it took any.
    pub(super) fn end(&self, lock: &Lock) -> Option<(Arc<Ballot>, Option<Arc<Ballot>>)> {
        let entry = self.owners.get(lock)?;
        let ballot = Arc::clone(entry.ballot.as_ref()?);
        ballot.state().end();
        Some((ballot, entry.place.map(|keep| Ballot::of_place(lock, self.nodes, keep))))
    }

    /// Removes the owner's entry. A later round of this owner starts afresh.
    pub(super) fn forget(&mut self, lock: &Lock) {
        self.owners.remove(lock);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.owners.len()
    }

    fn make_room(&mut self, now: Timestamp) {
        if let Some(rest) = self.until_sweep.checked_sub(1) {
            self.until_sweep = rest;
            return;
        }
        self.owners.retain(|_, entry| entry.until > now);
        self.until_sweep = self.owners.len().max(MIN_SWEEP);
        self.owners.shrink_to(2 * self.until_sweep);
    }
}

const MIN_SWEEP: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(10);
    const T0: Timestamp = Timestamp::from_nanos(1);

    fn lock(owner: &str) -> Lock {
        Lock::new("k".into(), owner.into())
    }

    #[test]
    fn a_round_after_a_delete_has_a_new_value() {
        let mut ballots = Ballots::new(3);
        let first = ballots.begin(&lock("a"), T0 + LEASE, T0);
        assert!(Arc::ptr_eq(&first, &ballots.begin(&lock("a"), T0 + LEASE, T0)));
        ballots.end(&lock("a"));

        let second = ballots.begin(&lock("a"), T0 + LEASE, T0);

        assert_ne!(first.lock.owner, second.lock.owner);
        assert!(!first.state().begin(0, LEASE) && second.state().begin(0, LEASE));
    }

    #[test]
    fn owners_that_were_never_released_are_forgotten_after_their_lease() {
        let mut ballots = Ballots::new(3);
        for number in 0..10 * MIN_SWEEP {
            let now = T0 + LEASE * u32::try_from(number).unwrap();
            ballots.begin(&lock(&number.to_string()), now + LEASE, now);
        }
        assert!(ballots.len() <= MIN_SWEEP + 2, "{}", ballots.len());
    }

    /// Explores every order of events between a client and one node on two connections: late or
    /// lost sets, lost replies, the end of the ballot, deletes and clock ticks. Whenever the client
    /// considers the delete settled, the value must be gone for good.
    #[test]
    fn a_node_keeps_no_value_once_no_release_is_owed_in_any_order_of_events() {
        let mut seen = std::collections::HashSet::new();
        let mut open = vec![Path::default()];
        while let Some(path) = open.pop() {
            if !seen.insert(path.clone()) {
                continue;
            }
            path.check();
            open.extend(path.next());
        }
        assert!(seen.len() > 1_000, "only {} states", seen.len());
    }

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Path {
        state: State,
        clock: u64,
        /// The set requests that are in flight, or whose replies are.
        sets: Vec<SetRequest>,
        begun: u32,
        /// When each delete was sent that may still arrive, and whether it was certain then.
        deletes: Vec<(u64, bool)>,
        sent_deletes: u32,
        /// When the value expires on the node.
        expires_at: u64,
        settled: bool,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum SetRequest {
        /// In flight, with the time at which the client gave up on it, if it did.
        OnItsWay(Option<u64>),
        /// Has taken effect, or found the key taken, and the answer is on its way.
        Answering(bool),
    }

    const TTL: u64 = 2;

    impl Default for Path {
        fn default() -> Self {
            Self {
                state: State::new(1),
                clock: 1,
                sets: Vec::new(),
                begun: 0,
                deletes: Vec::new(),
                sent_deletes: 0,
                expires_at: 0,
                settled: false,
            }
        }
    }

    impl Path {
        fn now(&self) -> Timestamp {
            Timestamp::from_nanos(self.clock)
        }

        fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
            let mut next = self.clone();
            change(&mut next);
            next
        }

        fn next(&self) -> Vec<Self> {
            let mut next = Vec::new();
            if self.begun < 2 {
                next.push(self.with(|path| {
                    path.begun += 1;
                    if path.state.begin(0, Duration::from_nanos(TTL)) {
                        path.sets.push(SetRequest::OnItsWay(None));
                    }
                }));
            }
            for (index, set) in self.sets.iter().copied().enumerate() {
                match set {
                    SetRequest::OnItsWay(given_up) => {
                        // The set arrives. An abandoned set does so within its lease, or never.
                        if given_up.is_none_or(|at| self.clock < at + TTL) {
                            next.push(self.with(|path| {
                                let free = path.expires_at <= path.clock;
                                path.expires_at =
                                    if free { path.clock + TTL } else { path.expires_at };
                                match given_up {
                                    None => path.sets[index] = SetRequest::Answering(true),
                                    Some(_) => {
                                        path.sets.remove(index);
                                    }
                                }
                            }));
                        }
                        if given_up.is_none() {
                            next.push(self.with(|path| {
                                path.state.unanswered(0, path.now());
                                path.sets[index] = SetRequest::OnItsWay(Some(path.clock));
                            }));
                        } else {
                            next.push(self.with(|path| {
                                path.sets.remove(index);
                            }));
                        }
                    }
                    SetRequest::Answering(is_set) => {
                        next.push(self.with(|path| {
                            path.state.answered(0, is_set);
                            path.sets.remove(index);
                        }));
                        next.push(self.with(|path| {
                            path.state.unanswered(0, path.now());
                            path.sets.remove(index);
                        }));
                    }
                }
            }
            if !self.state.over {
                next.push(self.with(|path| path.state.end()));
            } else if self.sent_deletes < 2 && !self.settled {
                next.push(self.with(|path| {
                    path.sent_deletes += 1;
                    let certain = path.state.is_certain(0, path.now());
                    path.deletes.push((path.clock, certain));
                    if !path.state.may_exist(0, path.now()) {
                        path.settled = true;
                    }
                }));
            }
            for (index, (sent, certain)) in self.deletes.iter().copied().enumerate() {
                // The delete takes effect, and its reply arrives or is lost.
                for answered in [true, false] {
                    next.push(self.with(|path| {
                        path.deletes.remove(index);
                        path.expires_at = 0;
                        if answered && certain {
                            path.state.found_gone(0, Timestamp::from_nanos(sent));
                            path.settled = true;
                        }
                    }));
                }
            }
            if self.clock < 6 {
                next.push(self.with(|path| path.clock += 1));
            }
            next
        }

        fn check(&self) {
            if self.settled {
                assert!(self.expires_at <= self.clock, "stands though settled: {self:?}");
                let can_come = self.sets.iter().any(|set| {
                    matches!(set, SetRequest::OnItsWay(None))
                        || matches!(set, SetRequest::OnItsWay(Some(at)) if self.clock < at + TTL)
                });
                assert!(!can_come, "may stand again though settled: {self:?}");
            }
        }
    }
}
