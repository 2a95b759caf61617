//! The locks and queue places that this client has in etcd.
//!
//! Every channel of a client records its grants here, and the listener watches them all. So if a
//! lock disappears early for any reason, the client notices at once, not at the next renewal.

use std::collections::HashMap;
use std::mem;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;

use crate::backend::Lock;
use crate::util::mutex::Mutex;

#[derive(Debug, Default)]
pub(super) struct Grants {
    state: Mutex<State>,
    /// The server's minimum lease in seconds, as far as known. Relaxed: with a stale value, a
    /// request merely asks for less than it gets.
    shortest: AtomicI64,
}

#[derive(Debug, Default)]
struct State {
    /// The held locks, by key and owner. An owner is never reused.
    held: HashMap<Lock, Grant>,
    /// The leases of places in queues.
    waiting: HashMap<Lock, Lease>,
    listener: Option<UnboundedSender<Command>>,
    /// How many moves of an entry to another lease have begun, and how many have had their reply.
    moves_begun: u64,
    moves_ended: u64,
}

/// The etcd lease that an entry is attached to. The entry is deleted when the lease ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lease {
    pub(super) id: i64,
    /// The TTL that a keep-alive restores, or zero if unknown.
    pub(super) seconds: i64,
    /// Whether it gets no more keep-alives, since its entry is to move to another lease. That move
    /// may take effect late, and would then undo a keep-alive, which changes no revision that the
    /// move could compare.
    pub(super) runs_out: bool,
}

/// A lock that this client has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    /// The key of its entry in etcd.
    pub(super) name: Vec<u8>,
    pub(super) lease: Lease,
    /// The revision at which the entry was last seen.
    pub(super) revision: i64,
}

/// A command for the listener.
#[derive(Debug)]
pub(super) enum Command {
    /// Report when the entry of this held lock changes.
    Hold(Lock, Grant),
    /// Keep this queue place alive, and report when the preceding entry is deleted.
    Wait(Lock, QueuePlace),
    /// Stop the watch and the keep-alives for this owner.
    Forget(Lock),
}

/// A place in the queue of a lock.
#[derive(Clone, Debug)]
pub(super) struct QueuePlace {
    pub(super) lease: Lease,
    /// How long the listener keeps sending keep-alives.
    pub(super) keep: Duration,
    /// The key of the preceding entry, which was seen at `revision`.
    pub(super) before: Vec<u8>,
    pub(super) revision: i64,
}

impl Grants {
    /// Returns the lease of the owner's lock or queue place, if this client knows it.
    pub(super) fn lease_of(&self, lock: &Lock) -> Option<Lease> {
        self.state.lock().lease(lock).copied()
    }

    /// Like `lease_of`. From now on, that lease runs out if it is longer than `seconds`.
    pub(super) fn lease_for(&self, lock: &Lock, seconds: i64) -> Option<Lease> {
        let mut state = self.state.lock();
        let lease = state.lease(lock)?;
        lease.runs_out |= lease.seconds > seconds;
        Some(*lease)
    }

    /// Lets the owner's lease run out. Returns whether it got keep-alives until now.
    pub(super) fn let_run_out(&self, lock: &Lock) -> bool {
        self.state.lock().lease(lock).is_some_and(|lease| !mem::replace(&mut lease.runs_out, true))
    }

    /// Records that the owner holds the lock.
    pub(super) fn hold(&self, lock: &Lock, mut grant: Grant) {
        let mut state = self.state.lock();
        // Another channel may have decided so since the caller has read it.
        grant.lease.runs_out |=
            state.lease(lock).is_some_and(|it| it.id == grant.lease.id && it.runs_out);
        state.waiting.remove(lock);
        if state.held.insert(lock.clone(), grant.clone()).is_none() {
            state.tell(Command::Hold(lock.clone(), grant));
        }
    }

    /// Forgets the owner's lock or queue place, because it is lost or being released.
    pub(super) fn forget(&self, lock: &Lock) {
        let mut state = self.state.lock();
        let (held, waiting) = (state.held.remove(lock), state.waiting.remove(lock));
        if held.is_some() || waiting.is_some() {
            state.tell(Command::Forget(lock.clone()));
        }
    }

    /// Records that the owner has a place in the queue.
    pub(super) fn wait(&self, lock: &Lock, place: QueuePlace) {
        let mut state = self.state.lock();
        state.held.remove(lock);
        state.waiting.insert(lock.clone(), place.lease);
        state.tell(Command::Wait(lock.clone(), place));
    }

    /// Registers a new listener, and tells it to watch all locks that are already held.
    pub(super) fn listen(&self, listener: UnboundedSender<Command>) {
        let mut state = self.state.lock();
        for (lock, grant) in &state.held {
            // Cannot fail: the caller has just created the receiver.
            let _ = listener.send(Command::Hold(lock.clone(), grant.clone()));
        }
        state.listener = Some(listener);
    }

    pub(super) fn begin_move(&self) {
        self.state.lock().moves_begun += 1;
    }

    pub(super) fn end_move(&self) {
        self.state.lock().moves_ended += 1;
    }

    /// Returns a function that tells whether an entry may have moved to another lease since now.
    pub(super) fn watch_moves(&self) -> impl Fn() -> bool {
        let ended = self.state.lock().moves_ended;
        move || self.state.lock().moves_begun != ended
    }

    /// Returns the TTL to request for `lease`. Rounds up: a lease in etcd may be longer than the
    /// caller asked for, but never shorter.
    pub(super) fn seconds(&self, lease: Duration) -> i64 {
        let seconds = lease.as_secs() + u64::from(lease.subsec_nanos() > 0);
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX).min(MAX_LEASE_SECONDS);
        seconds.max(SHORTEST_LEASE.as_secs().cast_signed()).max(self.shortest.load(Relaxed))
    }

    /// Records the server's minimum lease if it granted more than `asked`.
    pub(super) fn note_shortest(&self, asked: i64, given: i64) {
        if given > asked {
            self.shortest.fetch_max(given, Relaxed);
        }
    }
}

impl QueuePlace {
    /// The keep-alive interval. A place expires after three missed keep-alives.
    pub(super) fn keep_alive_interval(&self) -> Duration {
        Duration::from_secs(self.lease.seconds.unsigned_abs()) / 3
    }
}

impl State {
    fn lease(&mut self, lock: &Lock) -> Option<&mut Lease> {
        let held = self.held.get_mut(lock).map(|grant| &mut grant.lease);
        held.or_else(|| self.waiting.get_mut(lock))
    }

    fn tell(&self, command: Command) {
        if let Some(listener) = &self.listener {
            // If the listener is gone, the next listener gets all held locks, and waiters retry.
            let _ = listener.send(command);
        }
    }
}

/// The minimum lease of an etcd with default settings.
pub(super) const SHORTEST_LEASE: Duration = Duration::from_secs(2);

/// The longest lease that etcd accepts, in seconds.
const MAX_LEASE_SECONDS: i64 = 9_000_000_000;
