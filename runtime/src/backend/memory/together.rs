//! Joining, renewing and leaving a group of owners that hold a lock together.

use std::sync::Arc;
use std::time::Duration;

use super::group::{Group, GroupEntry, GroupLeft, Member};
use super::message::News;
use super::place::forget_ended;
use super::state::{State, Value, foreign, remaining};
use crate::backend::{Lock, Renewal, Renewed, StoreResult, contender_of};
use crate::util::clock::Timestamp;
use crate::util::instance::{is_owner, limit_of};

impl State {
    /// Tries to add the owner of `lock` to the group that holds its key.
    pub(super) fn enter(
        &mut self,
        lock: &Lock,
        (lease, claim): (Duration, Duration),
        now: Timestamp,
    ) -> StoreResult<GroupEntry> {
        let mut group = match self.value(&lock.key, now) {
            None => Group::default(),
            Some((Value::Group(group), _)) => group,
            Some((Value::Text(holder), _)) if holder == lock.owner => {
                self.forget_place(lock);
                return Ok(GroupEntry::Mine);
            }
            Some((Value::Text(holder), Some(expires))) => {
                return Ok(GroupEntry::Held { holder, remaining: expires.since(now) });
            }
            Some((Value::Text(holder), None)) if is_owner(contender_of(&holder)) => {
                return Ok(GroupEntry::Held { holder, remaining: Duration::MAX });
            }
            Some((Value::Text(_), None)) => return Err(foreign("a string without TTL")),
            Some((Value::OtherType, _)) => return Err(foreign("a value that is no string")),
        };
        if group.find(&lock.owner).is_some() {
            self.forget_place(lock);
            return Ok(GroupEntry::Mine);
        }
        // A free lock is taken whatever the queue says.
        let is_free = group.members.is_empty();
        if !is_free && (!group.has_room_for(&lock.owner) || self.is_behind_others(lock, now)) {
            let holder = group.holder();
            return Ok(GroupEntry::Held { holder, remaining: remaining(group.first_end(), now) });
        }
        group.members.push(Member { owner: Arc::clone(&lock.owner), ends: now + lease });
        self.forget_place(lock);
        self.admit(&lock.key, group, claim, now);
        Ok(GroupEntry::Granted)
    }

    /// Renews the lease of a member of a group.
    pub(super) fn renew_place(
        &mut self,
        renewal: &Renewal,
        claim: Duration,
        now: Timestamp,
    ) -> Renewed {
        let lock = &renewal.lock;
        let mut group = match self.value(&lock.key, now) {
            None => return Renewed::Gone,
            Some((Value::Group(group), _)) => group,
            // A release granted the lock to this owner alone. Turn it into a group, so that queued
            // contenders can join.
            Some((Value::Text(holder), expires)) if holder == lock.owner => {
                let ends = expires.unwrap_or(now);
                Group { members: vec![Member { owner: holder, ends }] }
            }
            Some((Value::Text(_), _)) => return Renewed::Taken,
            Some((Value::OtherType, _)) => return Renewed::Foreign,
        };
        let Some(member) = group.find(&lock.owner) else { return Renewed::Taken };
        let answer = renewal.apply(&mut member.ends, now);
        self.admit(&lock.key, group, claim, now);
        answer
    }

    /// Removes the owner from the group, if it is a member, and admits queued contenders. If the
    /// group is now empty, the caller must [hand the lock on](State::hand_on).
    pub(super) fn leave_group(
        &mut self,
        lock: &Lock,
        mut group: Group,
        claim: Duration,
        now: Timestamp,
    ) -> GroupLeft {
        let was_in = group.remove(&lock.owner);
        let is_last = group.members.is_empty();
        if !is_last {
            self.admit(&lock.key, group, claim, now);
        }
        GroupLeft { was_in, is_last }
    }

    /// Admits contenders from the head of the queue while there is room, then stores the group.
    /// Unreachable contenders are skipped and keep their places.
    fn admit(&mut self, key: &Arc<str>, mut group: Group, claim: Duration, now: Timestamp) {
        let mut places = self.take_queue(key);
        forget_ended(&mut places, now);
        let mut waiting = Vec::new();
        let mut is_open = true;
        for place in places {
            if !is_open || !self.is_reachable(&place) {
                waiting.push(place);
            } else if limit_of(&place.owner).is_some() && group.has_room_for(&place.owner) {
                self.tell(key, &place, News::Granted);
                group.members.push(Member { owner: place.owner, ends: now + claim });
            } else {
                is_open = false;
                waiting.push(place);
            }
        }
        self.put_queue(key, waiting);
        self.keep_group(key, group, now);
    }
}
