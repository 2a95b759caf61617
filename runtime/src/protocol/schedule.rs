//! A set of keys, ordered by the time at which they are due.

use std::collections::BTreeSet;

use crate::util::clock::Timestamp;

/// Tracks which key is due next. The caller stores a [`Timestamp`] for each key, its slot, which
/// `set` keeps up to date and uses to find the key's entry.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Schedule<K> {
    entries: BTreeSet<(Timestamp, K)>,
}

impl<K: Ord> Schedule<K> {
    pub(crate) const fn new() -> Self {
        Self { entries: BTreeSet::new() }
    }

    /// Moves `key` from `slot`, its current time, to `at`. Keys that are never due are not stored.
    pub(crate) fn set(&mut self, slot: &mut Timestamp, key: K, at: Timestamp) {
        if *slot == at {
            return;
        }
        let mut entry = (*slot, key);
        if *slot != Timestamp::NEVER {
            self.entries.remove(&entry);
        }
        *slot = at;
        if at != Timestamp::NEVER {
            entry.0 = at;
            self.entries.insert(entry);
        }
    }

    /// Removes one key that is due at `now`. The caller must set its slot to [`Timestamp::NEVER`].
    pub(crate) fn pop(&mut self, now: Timestamp) -> Option<K> {
        if self.next() > now {
            return None;
        }
        self.entries.pop_first().map(|(_, key)| key)
    }

    pub(crate) fn next(&self) -> Timestamp {
        self.entries.first().map_or(Timestamp::NEVER, |(at, _)| *at)
    }
}
