//! A cache of the locks found in the store, with their holders and waiters.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::client::{LockHolder, LockStatus};
use crate::util::clock::Timestamp;

/// The locks that were found, by their keys.
#[derive(Debug, Default)]
pub(super) struct Found {
    locks: HashMap<Arc<str>, FoundLock>,
    /// The number of the current search. Locks not seen during it are removed at its end.
    search: u64,
    /// Whether locks were left out because the cache was full.
    pub(super) is_cut: bool,
}

#[derive(Debug, Default)]
pub(super) struct FoundLock {
    pub(super) holders: Vec<FoundHolder>,
    /// The length of the queue; `own_places` of its entries belong to this client.
    places: usize,
    own_places: usize,
    search: u64,
    looked_at: Timestamp,
}

#[derive(Debug)]
pub(super) struct FoundHolder {
    pub(super) owner: Arc<str>,
    /// Whether this client was the holder. If so, the hold has ended once the client no longer
    /// lists it.
    pub(super) was_ours: bool,
    pub(super) first_seen_at: Timestamp,
    /// `None` if it never expires.
    ends_at: Option<Timestamp>,
    /// An estimate of the lease: the longest remaining time seen. A live holder renews after a
    /// third of it.
    pub(super) lease: Option<Duration>,
}

impl Found {
    /// Records a page of the current search.
    pub(super) fn note_page(&mut self, page: &[LockHolder], now: Timestamp) {
        // The holders of one key follow each other.
        for holders in page.chunk_by(|one, other| one.key() == other.key()) {
            let key = holders[0].key();
            if !self.locks.contains_key(key) && self.locks.len() >= MOST {
                self.is_cut = true;
                continue;
            }
            let lock = self.locks.entry(key.into()).or_default();
            lock.note(holders, now);
            lock.search = self.search;
        }
    }

    /// Ends a complete search, and removes the locks that it did not see.
    pub(super) fn note_end_of_search(&mut self) {
        let search = self.search;
        self.locks.retain(|_, lock| lock.search == search);
        self.is_cut &= self.locks.len() >= MOST;
        self.search += 1;
    }

    /// Records the status of one lock. `is_ours` recognises the owners of this client.
    pub(super) fn note_status(
        &mut self,
        key: &Arc<str>,
        status: &LockStatus,
        is_ours: impl Fn(&str) -> bool,
        now: Timestamp,
    ) {
        if status.holders().is_empty() {
            return self.forget(key);
        }
        let lock = self.locks.entry(Arc::clone(key)).or_default();
        lock.note(status.holders(), now);
        lock.places = status.waiting_total().unwrap_or_default();
        lock.own_places = status.waiting().iter().filter(|owner| is_ours(owner.as_str())).count();
        lock.search = self.search;
    }

    /// Removes a key that is no longer locked.
    pub(super) fn forget(&mut self, key: &str) {
        self.locks.remove(key);
    }

    /// Removes one holder of `key`.
    pub(super) fn remove(&mut self, key: &str, owner: &str) {
        if let Some(lock) = self.locks.get_mut(key) {
            lock.holders.retain(|holder| *holder.owner != *owner);
            if lock.holders.is_empty() {
                self.locks.remove(key);
            }
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<&FoundLock> {
        self.locks.get(key)
    }

    pub(super) fn locks(&self) -> impl Iterator<Item = (&Arc<str>, &FoundLock)> {
        self.locks.iter()
    }

    /// When `key` was last read from the store.
    pub(super) fn looked_at(&self, key: &str) -> Timestamp {
        self.locks.get(key).map_or(Timestamp::ZERO, |lock| lock.looked_at)
    }
}

impl FoundLock {
    fn note(&mut self, holders: &[LockHolder], now: Timestamp) {
        let before = std::mem::take(&mut self.holders);
        let found = |holder: &LockHolder| {
            let owner = holder.owner().as_str();
            let earlier = before.iter().find(|earlier| *earlier.owner == *owner);
            let left = finite(holder.remaining());
            FoundHolder {
                owner: earlier.map_or_else(|| owner.into(), |earlier| Arc::clone(&earlier.owner)),
                was_ours: holder.age().is_some(),
                first_seen_at: earlier.map_or(now, |earlier| earlier.first_seen_at),
                ends_at: left.map(|left| now + left),
                lease: left.max(earlier.and_then(|earlier| earlier.lease)),
            }
        };
        self.holders = holders.iter().map(found).collect();
        self.looked_at = now;
    }

    /// The number of waiters, counting this client's `callers` instead of its queue entries:
    /// exclusive callers share one entry.
    pub(super) fn waiters(&self, callers: usize) -> usize {
        self.places.saturating_sub(self.own_places) + callers
    }
}

impl FoundHolder {
    /// How long its lease lasts without a renewal.
    pub(super) fn left(&self, now: Timestamp) -> Option<Duration> {
        self.ends_at.map(|end| end.since(now))
    }
}

/// `None` for a lock that never expires.
pub(super) fn finite(remaining: Duration) -> Option<Duration> {
    (remaining < WITHOUT_END).then_some(remaining)
}

/// A search adds no more locks once this many are cached, at about 300 bytes each.
const MOST: usize = 50_000;

/// Longer than any lease.
const WITHOUT_END: Duration = Duration::from_secs(10 * 365 * 86_400);
