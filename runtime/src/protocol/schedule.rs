//! A set of keys, ordered by the time at which they are due.

use std::collections::BTreeSet;
use std::mem;

use crate::util::clock::Timestamp;
use crate::util::invariant::invariant;

/// Tracks which key is due next. The caller stores a [`Timestamp`] for each key, `due_at`, which
/// `set` keeps up to date and uses to find the key's entry.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Schedule<K> {
    /// The earliest entry. It is kept out of the tree, since every change of a client's state reads
    /// it, and a lock that passes from waiter to waiter is often the only entry.
    first: Option<(Timestamp, K)>,
    later: BTreeSet<(Timestamp, K)>,
}

impl<K: Ord> Schedule<K> {
    pub(crate) const fn new() -> Self {
        Self { first: None, later: BTreeSet::new() }
    }

    /// Moves `key` from `due_at`, its current time, to `at`. Keys that are never due are not stored.
    pub(crate) fn set(&mut self, due_at: &mut Timestamp, key: K, at: Timestamp) {
        if *due_at == at {
            return;
        }
        let entry = (mem::replace(due_at, at), key);
        if self.first.as_ref() == Some(&entry) {
            self.take_first();
        } else if entry.0 != Timestamp::NEVER {
            let was_scheduled = self.later.remove(&entry);
            invariant!(was_scheduled, "the caller knows when its key is due");
        }
        if at != Timestamp::NEVER {
            self.insert((at, entry.1));
        }
    }

    /// Removes one key that is due at `now`. The caller must set its `due_at` to [`Timestamp::NEVER`].
    pub(crate) fn pop(&mut self, now: Timestamp) -> Option<K> {
        if self.next() > now { None } else { self.take_first() }
    }

    pub(crate) fn next(&self) -> Timestamp {
        self.first.as_ref().map_or(Timestamp::NEVER, |(at, _)| *at)
    }

    fn insert(&mut self, mut entry: (Timestamp, K)) {
        match &mut self.first {
            None => self.first = Some(entry),
            Some(first) => {
                if entry < *first {
                    mem::swap(first, &mut entry);
                }
                self.later.insert(entry);
            }
        }
    }

    fn take_first(&mut self) -> Option<K> {
        let (_, key) = mem::replace(&mut self.first, self.later.pop_first())?;
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMES: [Timestamp; 3] = [Timestamp::ZERO, Timestamp::from_nanos(1), Timestamp::NEVER];

    /// Compares `schedule` with its `due_times`, now and after every sequence of up to `moves` moves.
    fn check(schedule: &Schedule<usize>, due_times: [Timestamp; 3], moves: u32) {
        assert_eq!(Some(schedule.next()), due_times.into_iter().min());
        let mut drained = schedule.clone();
        for now in &TIMES[..2] {
            let popped: Vec<_> = std::iter::from_fn(|| drained.pop(*now)).collect();
            let due: Vec<_> = (0..due_times.len()).filter(|key| due_times[*key] == *now).collect();
            assert_eq!(popped, due, "{due_times:?}");
        }
        let Some(moves) = moves.checked_sub(1) else { return };
        for key in 0..due_times.len() {
            for at in TIMES {
                let (mut schedule, mut due_times) = (schedule.clone(), due_times);
                schedule.set(&mut due_times[key], key, at);
                check(&schedule, due_times, moves);
            }
        }
    }

    #[test]
    fn keys_come_once_and_in_order_however_they_were_moved() {
        check(&Schedule::new(), [Timestamp::NEVER; 3], 5);
    }
}
