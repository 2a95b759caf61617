//! Inspecting locks and replacing their owners.

use std::sync::Arc;
use std::time::Duration;

use super::message::{Message, News};
use super::state::{State, Value, foreign, remaining};
use crate::backend::{Holder, Lock, Occupancy, Replaced, StoreError, StoreResult, contender_of};
use crate::util::clock::Timestamp;
use crate::util::instance::is_owner;
use crate::util::sort::sort_by;

impl State {
    /// The holders and the queued contenders of `key`, at most `most` of each.
    pub(super) fn look(
        &mut self,
        key: &str,
        most: usize,
        now: Timestamp,
    ) -> StoreResult<Occupancy> {
        let holders = self.holders(key, most, now)?;
        let mut waiting = Vec::new();
        for place in self.places_of(key) {
            if place.deadline > now {
                waiting.push(Arc::clone(&place.owner));
            }
        }
        let waiting_total = waiting.len();
        waiting.truncate(most);
        Ok(Occupancy { holders, waiting, waiting_total })
    }

    /// The held locks whose keys begin with `prefix`, in the order of their keys.
    pub(super) fn held_under(
        &mut self,
        prefix: &str,
        now: Timestamp,
    ) -> Vec<(Arc<str>, Vec<Holder>)> {
        let mut keys = Vec::new();
        for key in self.values.keys() {
            if key.starts_with(prefix) {
                keys.push(Arc::clone(key));
            }
        }
        sort_by(&mut keys, Ord::cmp);
        let mut locks = Vec::new();
        for key in keys {
            // Skip values that are not locks of this library.
            if let Ok(holders) = self.holders(&key, usize::MAX, now)
                && holders.iter().any(|holder| is_owner(contender_of(&holder.owner)))
            {
                locks.push((key, holders));
            }
        }
        locks
    }

    /// See [`AdminChannel::replace`](crate::backend::AdminChannel::replace).
    pub(super) fn replace(
        &mut self,
        former: Option<&str>,
        lock: &Lock,
        lease: Duration,
        now: Timestamp,
    ) -> StoreResult<Replaced> {
        let ends = now + lease;
        let (value, expires) = match self.value(&lock.key, now) {
            None => return Ok(Replaced::Gone),
            Some((value, expires)) => (value, expires.unwrap_or(Timestamp::NEVER)),
        };
        let group = match value {
            Value::OtherType => return Err(no_text()),
            Value::Text(holder) => {
                if expires == Timestamp::NEVER && !is_owner(contender_of(&holder)) {
                    return Err(foreign("a string without TTL"));
                }
                let mine = holder == lock.owner;
                if !mine && former.is_some_and(|former| *former != *holder) {
                    return Ok(Replaced::HeldBy(holder));
                }
                let (ends, left) =
                    if mine { (ends.max(expires), Timestamp::NEVER) } else { (ends, expires) };
                self.hold(lock, ends, now);
                return Ok(Replaced::Done { remaining: remaining(left, now) });
            }
            Value::Group(group) => group,
        };
        if let Some(had) = group.end_of(&lock.owner) {
            let mut group = self.take_out(&lock.key, group);
            group.insert(&lock.owner, had.max(ends));
            self.keep_group(&lock.key, group, now);
            return Ok(Replaced::Done { remaining: Duration::MAX });
        }
        let Some(former) = former else {
            self.hold(lock, ends, now);
            return Ok(Replaced::Done { remaining: remaining(expires, now) });
        };
        let Some(left) = group.end_of(former) else { return Ok(Replaced::HeldBy(group.holder())) };
        let mut group = self.take_out(&lock.key, group);
        group.remove(former);
        group.insert(&lock.owner, ends);
        self.keep_group(&lock.key, group, now);
        Ok(Replaced::Done { remaining: remaining(left, now) })
    }

    /// Tells every client that `key` has another owner.
    pub(super) fn announce(&mut self, key: &Arc<str>) {
        for (_, listener) in &self.listeners {
            if let Some(listener) = listener.upgrade() {
                let (key, owner) = (Arc::clone(key), Arc::default());
                self.messages.push(Message { listener, key, owner, news: News::Replaced });
            }
        }
    }

    /// The `most` holders of `key` that stay longest, in that order.
    fn holders(&mut self, key: &str, most: usize, now: Timestamp) -> StoreResult<Vec<Holder>> {
        let (value, expires) = match self.value(key, now) {
            None => return Ok(Vec::new()),
            Some((value, expires)) => (value, expires.unwrap_or(Timestamp::NEVER)),
        };
        let holder = |owner: &Arc<str>, ends| Holder {
            owner: Arc::clone(owner),
            remaining: remaining(ends, now),
        };
        match value {
            Value::Group(group) => {
                let latest = group.members().rev().take(most);
                let mut holders: Vec<_> = latest.map(|(owner, ends)| holder(owner, ends)).collect();
                holders.sort_by(|one, other| {
                    other.remaining.cmp(&one.remaining).then(one.owner.cmp(&other.owner))
                });
                Ok(holders)
            }
            Value::Text(owner)
                if expires == Timestamp::NEVER && !is_owner(contender_of(&owner)) =>
            {
                Err(foreign("a string without TTL"))
            }
            Value::Text(owner) => Ok(vec![holder(&owner, expires); most.min(1)]),
            Value::OtherType => Err(no_text()),
        }
    }
}

fn no_text() -> StoreError {
    foreign("a value that is no string")
}
