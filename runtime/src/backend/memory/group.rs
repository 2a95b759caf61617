//! Several owners that hold one lock together, each with a place that ends by itself.

use std::sync::Arc;
use std::time::Duration;

use crate::util::clock::Timestamp;
use crate::util::instance::limit_of;

/// Those who hold a lock together. Never empty under a key.
#[derive(Clone, Default)]
pub(crate) struct Group {
    pub(super) members: Vec<Member>,
}

#[derive(Clone)]
pub(super) struct Member {
    pub(super) owner: Arc<str>,
    pub(super) ends: Timestamp,
}

/// What an owner finds that wants in.
pub(super) enum Entered {
    Granted,
    /// There is no room, or another contender comes first: with the holder whose place ends last, and the time
    /// until the first place ends.
    Held {
        holder: Arc<str>,
        remaining: Duration,
    },
    /// It is in already.
    Mine,
}

impl Group {
    /// The owner whose place ends last, and when.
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

    /// Every owner, and when its place ends.
    #[cfg(test)]
    pub(crate) fn members(&self) -> impl Iterator<Item = (&Arc<str>, Timestamp)> {
        self.members.iter().map(|member| (&member.owner, member.ends))
    }

    #[cfg(test)]
    pub(super) fn set_clock_back(&mut self, by: Duration) {
        self.members.iter_mut().for_each(|member| member.ends = member.ends + by);
    }

    /// Has the place of `owner` last until `ends` at least. False if there is none.
    pub(super) fn extend(&mut self, owner: &str, ends: Timestamp) -> bool {
        let Some(member) = self.find(owner) else { return false };
        member.ends = member.ends.max(ends);
        true
    }

    /// Forgets the places that have ended.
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

    /// Whether one more may come in, by its own limit and the lowest of those who are in.
    pub(super) fn has_room_for(&self, owner: &str) -> bool {
        let has_room = |owner| match limit_of(owner) {
            None | Some(0) => true,
            Some(limit) => self.members.len() < limit as usize,
        };
        has_room(owner) && self.members.iter().all(|member| has_room(&member.owner))
    }
}

/// How an owner left those who hold a lock together.
pub(super) struct GroupLeft {
    pub(super) was_in: bool,
    /// Whether nobody is left.
    pub(super) is_last: bool,
}
