//! Snapshots of a client's holds and waiters, for metrics and operators.

use std::sync::Arc;
use std::time::Duration;

use super::core::Core;
use crate::backend::ROLL_LENGTH;
use crate::lease::Lease;
use crate::observe::by_name::Snapshot;
#[cfg(feature = "page")]
use crate::observe::name::Name;
use crate::util::clock::Timestamp;
use crate::util::sort::sort_by;

impl Core {
    /// The leases of this client's holds.
    pub(crate) fn leases(&self) -> Vec<Arc<Lease>> {
        let mut leases = Vec::new();
        for (_, lease) in self.lock().watchdog.named_leases() {
            leases.push(Arc::clone(lease));
        }
        leases
    }

    /// The leases of this client's holds, with the names of their locks.
    #[cfg(feature = "page")]
    pub(crate) fn named_leases(&self) -> Vec<(Name, Arc<Lease>)> {
        let state = self.lock();
        let names = state.watchdog.by_name.all();
        let leases = state.watchdog.named_leases();
        leases.map(|(id, lease)| (names[id.index()].name.clone(), Arc::clone(lease))).collect()
    }

    /// This client's statistics per lock name, in a stable order.
    pub(crate) fn by_name(&self) -> Vec<Snapshot> {
        let state = self.lock();
        let mut snapshots = Vec::new();
        for counts in state.watchdog.by_name.all() {
            snapshots.push(Snapshot::new(counts.clone()));
        }
        let now = self.now();
        for (name, lease) in state.watchdog.named_leases() {
            let snapshot = &mut snapshots[name.index()];
            snapshot.held += 1;
            snapshot.oldest_hold = snapshot.oldest_hold.max(Some(now.since(lease.begun_at())));
        }
        snapshots
    }

    /// The answer to a roll call: the keys that this client has held or waited for the longest.
    pub(super) fn oldest_keys(&self, prefix: &str) -> Vec<(Duration, Arc<str>)> {
        let now = self.now();
        let mut oldest: Vec<(Duration, Arc<str>)> = Vec::new();
        let mut note = |key: &Arc<str>, since| {
            let age = now.since(since);
            let at = oldest.partition_point(|(other, _)| *other >= age);
            if at < ROLL_LENGTH && key.starts_with(prefix) {
                oldest.insert(at, (age, Arc::clone(key)));
                oldest.truncate(ROLL_LENGTH);
            }
        };
        for lease in &self.leases() {
            note(lease.key(), lease.begun_at());
        }
        for (key, _, since) in &self.awaited() {
            note(key, *since);
        }
        oldest
    }

    /// Whether a call of this client holds a lock as `owner`.
    pub(crate) fn holds_as(&self, owner: &str) -> bool {
        self.instance.made(owner)
            && self.lock().watchdog.named_leases().any(|(_, lease)| *lease.lock().owner == *owner)
    }

    /// Renews this client's holds of `key` at once, to find out whether another owner has the lock.
    pub(crate) fn verify(&self, key: &str) {
        let now = self.now();
        self.edit().watchdog.verify(key, now);
    }

    /// The keys with waiters in this client, sorted, each with the number of waiters and the start
    /// of the longest wait.
    pub(crate) fn awaited(&self) -> Vec<(Arc<str>, usize, Timestamp)> {
        let mut awaited = self.lock().waiters.awaited();
        sort_by(&mut awaited, |(one, ..), (other, ..)| one.cmp(other));
        awaited.dedup_by(|(key, count, since), (first_key, all, first)| {
            let is_same = key == first_key;
            if is_same {
                *all += *count;
                *first = (*first).min(*since);
            }
            is_same
        });
        awaited
    }
}

#[cfg(feature = "metrics")]
impl crate::observe::reporter::Reported for Core {
    fn by_name(&self) -> Vec<Snapshot> {
        Self::by_name(self)
    }
}
