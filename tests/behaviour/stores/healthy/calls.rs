//! The calls of the sweep: try-locks of each kind, on keys that no other call uses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use distlock::{LockClient, LockGuard, LockRequest};
use tokio::task::JoinSet;

use super::tally::{Fault, Tally};
use crate::common::{LockText, literal};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Exclusive,
    Fenced,
    SeveralKeys,
    Read,
    Semaphore,
}

impl Kind {
    pub(super) const ALL: &[Self] =
        &[Self::Exclusive, Self::Fenced, Self::SeveralKeys, Self::Read, Self::Semaphore];

    /// The kinds that have one holder at a time.
    pub(super) const EXCLUSIVE: &[Self] = &[Self::Exclusive, Self::Fenced, Self::SeveralKeys];

    pub(super) fn request(self, client: &LockClient, key: &str) -> LockRequest {
        match self {
            Self::Exclusive => client.on(key),
            Self::Fenced => client.on(key).fencing(),
            Self::SeveralKeys => {
                client.lock_all(["a", "b", "c"].map(|end| literal(&format!("{key}{end}"))))
            }
            Self::Read => client.on(key).shared(),
            Self::Semaphore => client.on(key).max_holders(3),
        }
    }
}

/// A source of free keys. Every other key has the same hash tag, so that a cluster has half of them in
/// one slot, and the others on all its nodes.
#[derive(Debug)]
pub(super) struct Keys {
    name: String,
    count: AtomicUsize,
}

impl Keys {
    /// `number` tells these keys from the store's other keys.
    pub(super) fn new(number: usize) -> Self {
        Self { name: format!("sweep-{number}-"), count: AtomicUsize::new(0) }
    }

    /// The hash tag, which is also a part of each key.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// A new key, which is no part of another key.
    fn next(&self) -> String {
        let (name, number) = (&self.name, self.count.fetch_add(1, Ordering::Relaxed));
        match number % 2 {
            0 => format!("{{{name}}}{number:07}"),
            _ => format!("{name}{number:07}"),
        }
    }
}

/// A `LockClient` whose calls are tallied.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) client: LockClient,
    pub(super) keys: Arc<Keys>,
    pub(super) tally: Arc<Tally>,
}

impl Caller {
    /// Makes `count` concurrent calls.
    pub(super) async fn burst(&self, kind: Kind, count: usize) {
        let mut calls = JoinSet::new();
        for _ in 0..count {
            let caller = self.clone();
            calls.spawn(async move { caller.call(kind).await });
        }
        calls.join_all().await;
    }

    /// Takes a lock and releases it.
    pub(super) async fn call(&self, kind: Kind) {
        if let Some(guard) = self.try_lock(kind).await {
            self.release(guard).await;
        }
    }

    /// `None` if the call has failed, which is then in the tally.
    pub(super) async fn try_lock(&self, kind: Kind) -> Option<LockGuard> {
        let outcome = kind.request(&self.client, &self.keys.next()).try_acquire().await;
        self.tally.count_call();
        match outcome {
            Ok(Some(guard)) => return Some(guard),
            Ok(None) => self.tally.add(Fault::FailedCall, "a free key was reported as held"),
            Err(error) => self.tally.add(Fault::FailedCall, error),
        }
        None
    }

    pub(super) async fn release(&self, guard: LockGuard) {
        if let Err(error) = guard.check() {
            self.tally.add(Fault::LostLock, error);
        }
        guard.release().await.expect("only a strict release returns an error");
    }

    /// Tallies what the `LockClient` has not told its callers. Call it after the last release.
    pub(super) fn finish(&self) {
        let stats = self.client.stats();
        let lost: u64 = stats.locks.iter().map(|lock| lock.lost).sum();
        if lost > 0 {
            self.tally.add(Fault::LostLock, format!("the statistics count {lost} lost locks"));
        }
        for _ in 0..stats.failed_releases {
            self.tally.add(Fault::FailedCall, "a release got no reply, or found its lock gone");
        }
    }
}
