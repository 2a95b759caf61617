//! Inspecting locks and replacing their owners.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::entry::{Entry, Value, remaining};
use super::message::{Event, Message};
use super::state::State;
use crate::backend::{Holder, Lock, Occupancy, Replaced, StoreResult, contender_of};
use crate::util::clock::Timestamp;
use crate::util::instance::is_owner;

impl State {
    /// The holders and the queued contenders of `key`, at most `most` of each.
    pub(super) fn look(
        &mut self,
        key: &str,
        most: usize,
        now: Timestamp,
    ) -> StoreResult<Occupancy> {
        let holders = self.holders(key, most, now)?;
        let places = self.places_of(key).iter().filter(|place| place.deadline > now);
        let waiting = places.clone().take(most).map(|place| Arc::clone(&place.owner)).collect();
        Ok(Occupancy { holders, waiting, waiting_total: places.count() })
    }

    /// The held locks whose keys begin with `prefix`, in the order of their keys.
    pub(super) fn held_under(
        &mut self,
        prefix: &str,
        now: Timestamp,
    ) -> Vec<(Arc<str>, Vec<Holder>)> {
        let mut keys: Vec<_> =
            self.values.keys().filter(|key| key.starts_with(prefix)).cloned().collect();
        keys.sort_unstable();
        let held = |key: Arc<str>| {
            let holders = self.holders(&key, usize::MAX, now).ok()?;
            // Skip values that are not locks of this library.
            let is_ours = holders.iter().any(|holder| is_owner(contender_of(&holder.owner)));
            is_ours.then_some((key, holders))
        };
        keys.into_iter().filter_map(held).collect()
    }

    /// See [`AdminChannel::replace`](crate::backend::AdminChannel::replace).
    pub(crate) fn replace(
        &mut self,
        former: Option<&str>,
        lock: &Lock,
        lease: Duration,
        now: Timestamp,
    ) -> StoreResult<Replaced> {
        let Some(entry) = self.entry(&lock.key, now) else { return Ok(Replaced::Gone) };
        let (ends, expires) = (now + lease, entry.expires.unwrap_or(Timestamp::NEVER));
        let Value::Group(group) = entry.value else {
            let Holder { owner, remaining } = entry.into_holder(now)?;
            if owner == lock.owner {
                self.hold(lock, ends.max(expires), now);
                return Ok(Replaced::Done { remaining: Duration::MAX });
            }
            if former.is_some_and(|former| *former != *owner) {
                return Ok(Replaced::HeldBy(owner));
            }
            self.hold(lock, ends, now);
            return Ok(Replaced::Done { remaining });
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
        for listener in self.listeners.values().filter_map(Weak::upgrade) {
            let (key, owner) = (Arc::clone(key), Arc::default());
            self.messages.push(Message { listener, key, owner, event: Event::Replaced });
        }
    }

    /// The `most` holders of `key` that stay longest, in that order.
    fn holders(&mut self, key: &str, most: usize, now: Timestamp) -> StoreResult<Vec<Holder>> {
        let group = match self.entry(key, now) {
            None => return Ok(Vec::new()),
            Some(Entry { value: Value::Group(group), .. }) => group,
            Some(entry) => return Ok(vec![entry.into_holder(now)?; most.min(1)]),
        };
        let latest = group.members().rev().take(most);
        let mut holders: Vec<_> = latest
            .map(|(owner, ends)| Holder {
                owner: Arc::clone(owner),
                remaining: remaining(ends, now),
            })
            .collect();
        holders.sort_by(|one, other| {
            other.remaining.cmp(&one.remaining).then(one.owner.cmp(&other.owner))
        });
        Ok(holders)
    }
}
