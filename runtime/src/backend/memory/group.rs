//! Several owners that hold one lock together, each with its own lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::options::LockKind;
use crate::util::clock::Timestamp;

/// The owners that hold a lock together. A stored group is never empty. No change reads all
/// members.
#[derive(Clone, Default)]
pub(crate) struct Group {
    /// When the lease of each member ends.
    ends: BTreeMap<Arc<str>, Timestamp>,
    by_end: BTreeSet<(Timestamp, Arc<str>)>,
    /// How many members have each limit.
    limits: BTreeMap<u32, usize>,
}

impl Group {
    pub(super) fn of_one(owner: &Arc<str>, ends: Timestamp) -> Self {
        let mut group = Self::default();
        group.insert(owner, ends);
        group
    }

    /// Every member and when its lease ends, the earliest first.
    pub(crate) fn members(&self) -> impl DoubleEndedIterator<Item = (&Arc<str>, Timestamp)> {
        self.by_end.iter().map(|(ends, owner)| (owner, *ends))
    }

    /// The member whose lease ends last, and that time.
    pub(super) fn last(&self) -> Option<(&Arc<str>, Timestamp)> {
        self.members().next_back()
    }

    /// The owner that replies name as the holder: the member whose lease ends last.
    pub(super) fn holder(&self) -> Arc<str> {
        self.last().map(|(owner, _)| Arc::clone(owner)).unwrap_or_default()
    }

    pub(super) fn first_end(&self) -> Timestamp {
        self.members().next().map_or(Timestamp::NEVER, |(_, ends)| ends)
    }

    /// When the lease of `owner` ends, if it is a member.
    pub(super) fn end_of(&self, owner: &str) -> Option<Timestamp> {
        self.ends.get(owner).copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Whether an owner of this kind can join without exceeding its own limit or that of any
    /// member.
    pub(super) fn has_room_for(&self, kind: LockKind) -> bool {
        let is_below = |limit: u32| self.ends.len() < limit as usize;
        let lowest = self.limits.keys().next();
        kind.limit().is_some_and(|limit| limit == 0 || is_below(limit))
            && lowest.is_none_or(|lowest| is_below(*lowest))
    }

    /// Adds a member, or moves the end of its lease.
    pub(super) fn insert(&mut self, owner: &Arc<str>, ends: Timestamp) {
        if let Some(former) = self.ends.insert(Arc::clone(owner), ends) {
            self.by_end.remove(&(former, Arc::clone(owner)));
        } else if let LockKind::Limited(limit) = LockKind::of(owner) {
            *self.limits.entry(limit).or_default() += 1;
        }
        self.by_end.insert((ends, Arc::clone(owner)));
    }

    /// Removes a member. Returns when its lease would have ended.
    pub(super) fn remove(&mut self, owner: &str) -> Option<Timestamp> {
        let (owner, ends) = self.ends.remove_entry(owner)?;
        if let LockKind::Limited(limit) = LockKind::of(&owner)
            && let Some(count @ 2..) = self.limits.remove(&limit)
        {
            self.limits.insert(limit, count - 1);
        }
        self.by_end.remove(&(ends, owner));
        Some(ends)
    }

    /// Removes the members whose leases have expired.
    pub(super) fn remove_expired(&mut self, now: Timestamp) {
        while let Some((_, owner)) = self.by_end.first().filter(|(ends, _)| *ends <= now) {
            self.remove(&Arc::clone(owner));
        }
    }
}
