//! One round of the sweep: a `LockClient` holds locks across a moment, and makes calls around it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use distlock::LockGuard;
use testkit::eventually;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::calls::{Caller, Kind};
use super::store::Store;
use super::tally::Fault;
use crate::common::{LONG, SLACK, ms, renews};

/// What a round's `LockClient` does around the moment.
#[derive(Clone, Copy, Debug)]
pub(super) enum Load {
    /// It is idle during the moment, and then makes this many concurrent calls.
    Burst(Kind, usize),
    /// A burst of exclusive locks. The client holds no locks meanwhile, so it renews nothing.
    BurstAfterNoLocks(usize),
    /// Eight tasks make one call after another, also during the moment.
    Steady(Kind),
    /// It makes no calls, so its background renewals are the first requests after the moment.
    Renewals,
}

pub(super) struct Round<'a> {
    store: &'a dyn Store,
    caller: Caller,
    load: Load,
    held: Vec<LockGuard>,
    steady: JoinSet<()>,
    has_ended: Arc<AtomicBool>,
}

impl<'a> Round<'a> {
    /// Takes the locks to hold, and starts a steady load.
    pub(super) async fn begin(store: &'a dyn Store, caller: Caller, load: Load) -> Self {
        let (steady, has_ended) = (JoinSet::new(), Arc::default());
        let mut round = Self { store, caller, load, held: Vec::new(), steady, has_ended };
        round.held = round.lock_each_kind().await;
        if let Load::BurstAfterNoLocks(_) = load {
            for guard in std::mem::take(&mut round.held) {
                round.caller.release(guard).await;
            }
        } else if let Load::Steady(kind) = load {
            for _ in 0..8 {
                let (caller, has_ended) = (round.caller.clone(), Arc::clone(&round.has_ended));
                round.steady.spawn(async move {
                    while !has_ended.load(Ordering::Relaxed) {
                        caller.call(kind).await;
                        // A call that fails immediately would keep the thread.
                        tokio::task::yield_now().await;
                    }
                });
            }
            round.calls().await;
        }
        round
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Takes two locks of each kind. Without a steady load, one of the two has the hash tag.
    pub(super) async fn lock_each_kind(&self) -> Vec<LockGuard> {
        let mut guards = Vec::new();
        for &kind in self.store.kinds() {
            guards.extend(self.caller.try_lock(kind).await);
            guards.extend(self.caller.try_lock(kind).await);
        }
        guards
    }

    /// Makes the calls of the round's load. A moment asks for them after each of its steps.
    pub(super) async fn calls(&self) {
        let Caller { client, tally, .. } = &self.caller;
        match self.load {
            Load::Burst(kind, count) => self.caller.burst(kind, count).await,
            Load::BurstAfterNoLocks(count) => self.caller.burst(Kind::Exclusive, count).await,
            Load::Steady(_) => {
                let enough = tally.calls() + 100;
                eventually("the calls go on", LONG, async || tally.calls() >= enough).await;
            }
            Load::Renewals => renews(client, self.held.len() as u64).await,
        }
    }

    /// Checks that the locks are still held, releases them, and checks that no key stays.
    pub(super) async fn end(mut self) {
        self.has_ended.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.steady).join_all().await;
        let (entries, tally) = (self.entries().await, &self.caller.tally);
        for guard in std::mem::take(&mut self.held) {
            if !entries.iter().any(|entry| entry.contains(guard.key())) {
                tally.add(Fault::LostLock, format!("the store lacks {}", guard.key()));
            }
            // Unlike `check`, this asks the store.
            if let Err(error) = guard.extend(ms(10_000)).await {
                let fault = if guard.is_lost() { Fault::LostLock } else { Fault::FailedCall };
                tally.add(fault, format!("extending: {error}"));
            }
            self.caller.release(guard).await;
        }
        self.caller.finish();

        // A quorum's release returns before the last node has answered. The wait is much shorter than a
        // lease, so that a key which stays does not expire meanwhile.
        let (start, mut kept) = (Instant::now(), self.entries().await);
        while !kept.is_empty() && start.elapsed() < SLACK {
            sleep(ms(20)).await;
            kept = self.entries().await;
        }
        kept.iter().for_each(|entry| tally.add(Fault::KeptKey, entry));
    }

    /// The store's entries for the keys of this round.
    async fn entries(&self) -> Vec<String> {
        let mut entries = self.store.entries().await;
        entries.retain(|entry| entry.contains(self.caller.keys.name()));
        entries
    }
}
