//! Joining, renewing and leaving a group of owners that hold a lock together.
//!
//! As in Redis, a lone holder is stored under the key itself. It becomes a group when a second
//! owner comes, or when it renews.

use std::sync::Arc;
use std::time::Duration;

use super::entry::{Entry, Value};
use super::group::Group;
use super::message::Event;
use super::state::State;
use crate::backend::{Contended, Lock, Released, Renewal, Renewed, StoreResult};
use crate::options::LockKind;
use crate::util::clock::Timestamp;

/// A group that a request has taken out of the store, to change it and [put it
/// back](State::keep_group).
struct OpenGroup<'a> {
    key: &'a Arc<str>,
    members: Group,
    /// The time in which a contender that is admitted must confirm its grant.
    claim: Duration,
    now: Timestamp,
    /// Whether members have come or gone, so that the next contender's wait may end sooner than it
    /// was told.
    has_changed: bool,
}

impl State {
    /// Tries to add the owner of `lock` to the holders in `entry`.
    pub(super) fn enter(
        &mut self,
        lock: &Lock,
        entry: Entry,
        lease: Duration,
        claim: Duration,
        now: Timestamp,
    ) -> StoreResult<Contended> {
        let mut group = match self.open(&lock.key, entry, claim, now) {
            Ok(group) => group,
            Err(entry) => return entry.into_held(now),
        };
        let contended = self.join(&mut group, lock, lease, None);
        self.keep_group(&lock.key, group.members, now);
        Ok(contended)
    }

    /// As [`enter`](Self::enter), for an owner that may have a place in the queue. If it comes in,
    /// it gives that up, and those behind it follow. Otherwise the reply is [`Contended::Held`].
    pub(super) fn enter_from_queue(
        &mut self,
        lock: &Lock,
        entry: Option<Entry>,
        lease: Duration,
        claim: Duration,
        now: Timestamp,
    ) -> StoreResult<Contended> {
        let (mut group, contended) = match entry.map(|it| self.open(&lock.key, it, claim, now)) {
            None => {
                self.forget_place(lock);
                if self.places_of(&lock.key).is_empty() {
                    self.hold(lock, now + lease, now);
                    return Ok(Contended::Granted);
                }
                let members = Group::of_one(&lock.owner, now + lease);
                (OpenGroup::new(&lock.key, members, claim, now), Contended::Granted)
            }
            Some(Ok(group)) if group.members.end_of(&lock.owner).is_some() => {
                (group, Contended::Mine)
            }
            Some(Ok(mut group)) => {
                let contended = self.join(&mut group, lock, lease, Some(&lock.owner));
                (group, contended)
            }
            Some(Err(entry)) => return entry.into_held(now),
        };
        if !matches!(contended, Contended::Held { .. }) {
            self.forget_place(lock);
        }
        if matches!(contended, Contended::Granted) {
            group.has_changed = true;
            self.admit(&mut group, None);
        }
        self.keep_group(&lock.key, group.members, now);
        Ok(contended)
    }

    /// Renews the lease of a member. See
    /// [`Channel::bring_along`](crate::backend::Channel::bring_along) for `others`.
    pub(crate) fn bring_along(
        &mut self,
        holder: &Renewal,
        others: &[Renewal],
        claim: Duration,
        now: Timestamp,
    ) -> (Renewed, usize) {
        let Lock { key, owner, .. } = &holder.lock;
        let Some(Entry { value, expires }) = self.entry(key, now) else {
            return (Renewed::Gone, 0);
        };
        let (members, mut ends) = match value {
            Value::Group(group) => match group.end_of(owner) {
                Some(ends) => (self.take_out(key, group), ends),
                None => return (Renewed::Taken, 0),
            },
            Value::Text(lone) if lone == *owner => (Group::default(), expires.unwrap_or(now)),
            Value::Text(_) => return (Renewed::Taken, 0),
            Value::OtherType => return (Renewed::Foreign, 0),
        };
        holder.apply(&mut ends, now);
        let mut group = OpenGroup::new(key, members, claim, now);
        group.members.insert(owner, ends);
        self.admit(&mut group, None);
        let mut brought = 0;
        for Renewal { lock, lease, .. } in others {
            let former = group.members.end_of(&lock.owner);
            if former.is_none() && !group.members.has_room_for(lock.kind) {
                break;
            }
            group.members.insert(&lock.owner, former.unwrap_or(now).max(now + *lease));
            brought += 1;
        }
        self.keep_group(key, group.members, now);
        (Renewed::Renewed, brought)
    }

    /// Removes the owner from the holders, if it is among them, and admits queued contenders.
    pub(super) fn leave(
        &mut self,
        lock: &Lock,
        entry: Entry,
        claim: Duration,
        now: Timestamp,
    ) -> Released {
        let mut group = match self.open(&lock.key, entry, claim, now) {
            Ok(group) => group,
            Err(entry) => return entry.into_not_released(now),
        };
        let was_in = group.members.remove(&lock.owner).is_some();
        if group.members.is_empty() {
            return self.hand_on(&lock.key, claim, now);
        }
        group.has_changed = true;
        self.admit(&mut group, None);
        self.keep_group(&lock.key, group.members, now);
        if was_in { Released::Freed } else { Released::Taken }
    }

    /// Takes a stored group out of the store, so that it can be changed without a copy.
    pub(super) fn take_out(&mut self, key: &str, group: Arc<Group>) -> Group {
        self.remove(key);
        Arc::unwrap_or_clone(group)
    }

    /// Takes out the group of `key`, or makes one of its lone holder. Gives back any other entry.
    fn open<'a>(
        &mut self,
        key: &'a Arc<str>,
        entry: Entry,
        claim: Duration,
        now: Timestamp,
    ) -> Result<OpenGroup<'a>, Entry> {
        let members = match (entry.value, entry.expires) {
            (Value::Group(group), _) => self.take_out(key, group),
            (Value::Text(lone), Some(ends)) if !LockKind::of(&lone).is_exclusive() => {
                Group::of_one(&lone, ends)
            }
            (value, expires) => return Err(Entry { value, expires }),
        };
        Ok(OpenGroup::new(key, members, claim, now))
    }

    /// Adds the owner of `lock` if there is room left by the contenders ahead of the place `own`.
    /// Otherwise names the member whose lease ends last, and the time until the first lease ends.
    fn join(
        &mut self,
        group: &mut OpenGroup<'_>,
        lock: &Lock,
        lease: Duration,
        own: Option<&str>,
    ) -> Contended {
        let is_clear = self.admit(group, own);
        let OpenGroup { members, now, .. } = group;
        if members.end_of(&lock.owner).is_some() {
            Contended::Mine
        } else if is_clear && members.has_room_for(lock.kind) {
            members.insert(&lock.owner, *now + lease);
            Contended::Granted
        } else {
            let remaining = members.first_end().since(*now);
            Contended::Held { holder: members.holder(), remaining }
        }
    }

    /// Admits contenders from the head of the queue while there is room, but stops at the place
    /// `own`. Unreachable contenders are skipped and keep their places. Returns whether nobody who
    /// can be reached is left ahead of `own`.
    fn admit(&mut self, group: &mut OpenGroup<'_>, own: Option<&str>) -> bool {
        let OpenGroup { key, members, claim, now, has_changed } = group;
        let mut places = self.take_queue(key);
        let (mut at, mut is_clear) = (0, true);
        while let Some(place) = places.get(at).filter(|place| Some(&*place.owner) != own) {
            let kind = LockKind::of(&place.owner);
            if place.deadline <= *now {
                places.remove(at);
            } else if !self.is_reachable(place) {
                at += 1;
            } else if members.has_room_for(kind) {
                self.tell(key, place, Event::Granted);
                let ends = members.end_of(&place.owner).unwrap_or(*now + *claim);
                members.insert(&places.remove(at).owner, ends);
                *has_changed = true;
            } else {
                if *has_changed {
                    // An exclusive contender waits for all members, any other for one.
                    let last = members.last().filter(|_| kind.is_exclusive());
                    let ends = last.map_or_else(|| members.first_end(), |(_, ends)| ends);
                    self.tell(key, place, Event::NextInLine { claim: ends.since(*now) });
                }
                is_clear = false;
                break;
            }
        }
        self.put_queue(key, places);
        is_clear
    }
}

impl<'a> OpenGroup<'a> {
    fn new(key: &'a Arc<str>, members: Group, claim: Duration, now: Timestamp) -> Self {
        Self { key, members, claim, now, has_changed: false }
    }
}
