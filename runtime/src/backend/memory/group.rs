//! Several owners that hold one lock together, each with its own lease.

use std::sync::Arc;
use std::time::Duration;

use crate::util::clock::Timestamp;
use crate::util::instance::limit_of;

/// The owners that hold a lock together. A stored group is never empty.
#[derive(Clone, Default)]
pub(crate) struct Group {
    pub(super) members: Vec<Member>,
}

#[derive(Clone)]
pub(super) struct Member {
    pub(super) owner: Arc<str>,
    pub(super) ends: Timestamp,
}

/// The outcome of an attempt to join a group.
pub(super) enum GroupEntry {
    Granted,
    /// The group is full, or another contender comes first. `holder` is the member whose lease ends
    /// last; `remaining` is the time until the first lease ends.
    Held {
        holder: Arc<str>,
        remaining: Duration,
    },
    /// The owner already holds the lock.
    Mine,
}

impl Group {
    /// The member whose lease ends last, and that time.
    pub(super) fn last(&self) -> Option<(&Arc<str>, Timestamp)> {
        let mut last = self.members.first()?;
        for member in &self.members {
            if member.ends >= last.ends {
                last = member;
            }
        }
        Some((&last.owner, last.ends))
    }

    /// The owner that replies name as the holder: the member whose lease ends last.
    pub(super) fn holder(&self) -> Arc<str> {
        self.last().map(|(owner, _)| Arc::clone(owner)).unwrap_or_default()
    }

    /// Every member, and when its lease ends.
    #[cfg(test)]
    pub(crate) fn members(&self) -> impl Iterator<Item = (&Arc<str>, Timestamp)> {
        self.members.iter().map(|member| (&member.owner, member.ends))
    }

    #[cfg(test)]
    pub(super) fn set_clock_back(&mut self, by: Duration) {
        self.members.iter_mut().for_each(|member| member.ends = member.ends + by);
    }

    /// Extends the lease of `owner` to at least `ends`. Returns false if it is not a member.
    pub(super) fn extend(&mut self, owner: &str, ends: Timestamp) -> bool {
        let Some(member) = self.find(owner) else { return false };
        member.ends = member.ends.max(ends);
        true
    }

    /// Removes the members whose leases have expired.
    pub(super) fn end_places(&mut self, now: Timestamp) {
        self.members.retain(|member| member.ends > now);
    }

    pub(super) fn first_end(&self) -> Timestamp {
        let mut first = Timestamp::NEVER;
        for member in &self.members {
            first = first.min(member.ends);
        }
        first
    }

    pub(super) fn find(&mut self, owner: &str) -> Option<&mut Member> {
        self.members.iter_mut().find(|member| *member.owner == *owner)
    }

    pub(super) fn remove(&mut self, owner: &str) -> bool {
        let place = self.members.iter().position(|member| *member.owner == *owner);
        place.map(|place| self.members.remove(place)).is_some()
    }

    /// Whether `owner` can join without exceeding its own limit or that of any member.
    pub(super) fn has_room_for(&self, owner: &str) -> bool {
        let has_room = |owner| match limit_of(owner) {
            None | Some(0) => true,
            Some(limit) => self.members.len() < limit as usize,
        };
        has_room(owner) && self.members.iter().all(|member| has_room(&member.owner))
    }
}

/// The outcome of leaving a group.
pub(super) struct GroupLeft {
    pub(super) was_in: bool,
    /// Whether the group is now empty.
    pub(super) is_last: bool,
}
