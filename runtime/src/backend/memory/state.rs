//! The data and logic of the memory store. Does no I/O; callers pass in the time.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use foldhash::fast::RandomState;
use uuid::Uuid;

use super::group::Group;
use super::message::Message;
use super::place::{Place, forget_ended};
use crate::backend::{
    Acquired, Contended, Events, Freed, Holder, Issued, Lock, Released, Renewal, Renewed,
    StoreError, StoreErrorKind, StoreResult, contender_of,
};
use crate::util::clock::Timestamp;
use crate::util::instance::is_owner;

#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct State {
    pub(super) values: HashMap<Arc<str>, Entry, RandomState>,
    /// The contenders of each key, in order of arrival.
    pub(super) queues: HashMap<Arc<str>, Vec<Place>, RandomState>,
    /// The clients that listen for events. There are few, so a `Vec` is enough.
    pub(super) listeners: Vec<(Uuid, Weak<dyn Events>)>,
    /// Messages to deliver once the mutex is unlocked.
    pub(super) messages: Vec<Message>,
    /// The last fencing token of any key.
    last_token: u64,
    /// The wall-clock time at the origin of the store's clock. Fencing tokens start from it, so
    /// that a new store continues above the tokens of an earlier store.
    epoch_micros: u64,
    /// The number of inserts left until the next sweep for expired entries.
    until_sweep: usize,
}

#[cfg_attr(test, derive(Clone))]
pub(super) struct Entry {
    value: Value,
    expires: Option<Timestamp>,
}

#[derive(Clone)]
pub(crate) enum Value {
    /// Several owners. In an `Arc`, so that reading the value copies no members.
    Group(Arc<Group>),
    OtherType,
    Text(Arc<str>),
}

impl State {
    pub(crate) fn new(epoch_micros: u64) -> Self {
        Self { epoch_micros, ..Self::default() }
    }

    pub(crate) fn listen(&mut self, id: Uuid, events: Weak<dyn Events>) {
        self.listeners.retain(|(other, listener)| *other != id && listener.strong_count() > 0);
        self.listeners.push((id, events));
    }

    #[cfg(test)]
    pub(crate) fn listeners(&self) -> usize {
        self.listeners.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    /// Extends all locks, as if the clock of the store had been set back.
    #[cfg(test)]
    pub(crate) fn set_clock_back(&mut self, by: Duration) {
        for entry in self.values.values_mut() {
            entry.expires = entry.expires.map(|expires| expires + by);
            if let Value::Group(group) = &mut entry.value {
                Arc::make_mut(group).set_clock_back(by);
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&mut self, now: Timestamp) -> bool {
        self.sweep(now);
        self.values.is_empty() && self.queues.is_empty()
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.values.remove(key);
    }

    /// The value of `key` and its expiry time. Removes the value if it has expired.
    pub(crate) fn value(
        &mut self,
        key: &str,
        now: Timestamp,
    ) -> Option<(Value, Option<Timestamp>)> {
        let entry = self.values.get_mut(key)?;
        if entry.expires.is_some_and(|expires| expires <= now) {
            self.values.remove(key);
            return None;
        }
        if let Value::Group(group) = &mut entry.value
            && group.first_end() <= now
        {
            Arc::make_mut(group).end_places(now);
        }
        Some((entry.value.clone(), entry.expires))
    }

    pub(crate) fn insert(
        &mut self,
        key: &Arc<str>,
        value: Value,
        expires: Option<Timestamp>,
        now: Timestamp,
    ) {
        self.make_room(now);
        self.values.insert(Arc::clone(key), Entry { value, expires });
    }

    /// Takes the queued messages. Deliver them only after unlocking the mutex.
    pub(crate) fn take_messages(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.messages)
    }

    /// If this request also admits queued contenders to a group, they must confirm within `claim`.
    pub(crate) fn acquire(
        &mut self,
        lock: &Lock,
        (lease, claim): (Duration, Duration),
        now: Timestamp,
    ) -> StoreResult<Acquired> {
        if !lock.kind.is_exclusive() {
            return self.enter(lock, (lease, claim), now);
        }
        match self.value(&lock.key, now) {
            None => {
                self.hold(lock, now + lease, now);
                Ok(Acquired::Granted)
            }
            Some((Value::Text(holder), _)) => Ok(Acquired::HeldBy(holder)),
            Some((Value::Group(group), _)) => Ok(Acquired::HeldBy(group.holder())),
            Some((Value::OtherType, _)) => Err(foreign("a value that is no string")),
        }
    }

    /// As [`acquire`](Self::acquire), or takes a place in the queue for the time `keep`.
    pub(crate) fn contend(
        &mut self,
        lock: &Lock,
        (lease, claim): (Duration, Duration),
        (keep, listener): (Duration, Uuid),
        now: Timestamp,
    ) -> StoreResult<Contended> {
        if !lock.kind.is_exclusive() {
            return Ok(match self.enter_from_queue(lock, (lease, claim), now)? {
                Contended::Held { holder, remaining } => {
                    let ahead = self.take_place(lock, now + keep, listener, now);
                    Contended::Queued { holder, remaining, ahead }
                }
                is_in => is_in,
            });
        }
        let (holder, expires) = match self.value(&lock.key, now) {
            None => {
                self.forget_place(lock);
                self.hold(lock, now + lease, now);
                return Ok(Contended::Granted);
            }
            Some((Value::Text(holder), _)) if holder == lock.owner => {
                self.forget_place(lock);
                return Ok(Contended::Mine);
            }
            Some((Value::Text(holder), Some(expires))) => (holder, expires),
            Some((Value::Group(group), expires)) => (group.holder(), expires.unwrap_or(now)),
            // The lock's TTL was removed from outside. The next renewal restores it.
            Some((Value::Text(holder), None)) if is_owner(contender_of(&holder)) => {
                (holder, Timestamp::NEVER)
            }
            Some((Value::Text(_), None)) => return Err(foreign("a string without TTL")),
            Some((Value::OtherType, _)) => return Err(foreign("a value that is no string")),
        };
        let deadline = now + keep;
        let ahead = self.take_place(lock, deadline, listener, now);
        Ok(Contended::Queued { holder, remaining: remaining(expires, now), ahead })
    }

    pub(crate) fn issue_token(
        &mut self,
        lock: &Lock,
        take: Option<Duration>,
        now: Timestamp,
    ) -> StoreResult<Issued> {
        match (self.value(&lock.key, now), take) {
            (None, None) => return Ok(Issued::Gone),
            (None, Some(lease)) => self.hold(lock, now + lease, now),
            (Some((Value::Text(holder), _)), _) if holder == lock.owner => {}
            (Some((Value::Text(holder), _)), _) => return Ok(Issued::HeldBy(holder)),
            (Some((Value::Group(group), _)), _) => return Ok(Issued::HeldBy(group.holder())),
            (Some((Value::OtherType, _)), _) => return Err(foreign("a value that is no string")),
        }
        let clock = self.epoch_micros + now.as_nanos() / 1_000;
        self.last_token = clock.max(self.last_token + 1);
        Ok(Issued::Token(self.last_token))
    }

    pub(crate) fn raise(&mut self, lock: &Lock, token: u64, now: Timestamp) -> StoreResult<Issued> {
        match self.value(&lock.key, now) {
            None => return Ok(Issued::Gone),
            Some((Value::Text(holder), _)) if holder == lock.owner => {}
            Some((Value::Text(holder), _)) => return Ok(Issued::HeldBy(holder)),
            Some((Value::Group(group), _)) => return Ok(Issued::HeldBy(group.holder())),
            Some((Value::OtherType, _)) => return Err(foreign("a value that is no string")),
        }
        self.last_token = token.max(self.last_token);
        Ok(Issued::Token(token))
    }

    /// If this request also admits queued contenders to a group, they must confirm within `claim`.
    pub(crate) fn renew(&mut self, renewal: &Renewal, claim: Duration, now: Timestamp) -> Renewed {
        if !renewal.lock.kind.is_exclusive() {
            return self.bring_along(renewal, &[], claim, now).0;
        }
        match self.value(&renewal.lock.key, now) {
            None => Renewed::Gone,
            Some((Value::Text(holder), expires)) if holder == renewal.lock.owner => {
                let mut expires = expires.unwrap_or(now);
                let answer = renewal.apply(&mut expires, now);
                self.hold(&renewal.lock, expires, now);
                answer
            }
            Some((Value::Text(_) | Value::Group(_), _)) => Renewed::Taken,
            Some((Value::OtherType, _)) => Renewed::Foreign,
        }
    }

    pub(crate) fn release(&mut self, lock: &Lock, claim: Duration, now: Timestamp) -> Released {
        self.forget_place(lock);
        match self.value(&lock.key, now) {
            // The lock expired or was deleted. Grant it to the next contender anyway.
            None => {
                if self.queues.contains_key(&*lock.key) {
                    self.hand_on(&lock.key, claim, now);
                }
                Released::Gone
            }
            Some((Value::Text(holder), _)) if holder == lock.owner => {
                self.hand_on(&lock.key, claim, now)
            }
            Some(stored) => self
                .leave(lock, stored, claim, now)
                .unwrap_or_else(|(value, expires)| refusal(&value, expires)),
        }
    }

    pub(crate) fn free(&mut self, lock: &Lock, now: Timestamp) -> Freed {
        self.forget_place(lock);
        let released = match self.value(&lock.key, now) {
            None => Released::Gone,
            Some((Value::Text(holder), _)) if holder == lock.owner => {
                self.remove(&lock.key);
                Released::Freed
            }
            Some((value, expires)) => refusal(&value, expires),
        };
        let is_awaited = released == Released::Freed && self.queues.contains_key(&*lock.key);
        Freed { released, is_awaited }
    }

    pub(crate) fn inspect(&mut self, key: &str, now: Timestamp) -> StoreResult<Option<Holder>> {
        match self.value(key, now) {
            None => Ok(None),
            Some((Value::Text(owner), Some(expires))) => {
                Ok(Some(Holder { owner, remaining: expires.since(now) }))
            }
            Some((Value::Group(group), _)) => Ok(group.last().map(|(owner, ends)| Holder {
                owner: Arc::clone(owner),
                remaining: ends.since(now),
            })),
            Some((Value::Text(owner), None)) if is_owner(contender_of(&owner)) => {
                Ok(Some(Holder { owner, remaining: Duration::MAX }))
            }
            Some((Value::Text(_), None)) => Err(foreign("a string without TTL")),
            Some((Value::OtherType, _)) => Err(foreign("a value that is no string")),
        }
    }

    /// Stores `group` under `key` until the last lease of its members ends.
    pub(super) fn keep_group(&mut self, key: &Arc<str>, group: Group, now: Timestamp) {
        let expires = group.last().map(|(_, ends)| ends);
        self.insert(key, Value::Group(Arc::new(group)), expires, now);
    }

    pub(super) fn hold(&mut self, lock: &Lock, expires: Timestamp, now: Timestamp) {
        self.insert(&lock.key, Value::Text(Arc::clone(&lock.owner)), Some(expires), now);
    }

    /// Sweeps expired entries after as many inserts as there were entries left by the last sweep.
    /// The amortised cost of an insert is constant, and the store at most doubles between sweeps.
    pub(super) fn make_room(&mut self, now: Timestamp) {
        if let Some(rest) = self.until_sweep.checked_sub(1) {
            self.until_sweep = rest;
        } else {
            self.sweep(now);
        }
    }

    fn sweep(&mut self, now: Timestamp) {
        self.values.retain(|_, entry| entry.expires.is_none_or(|expires| expires > now));
        self.queues.retain(|_, places| {
            forget_ended(places, now);
            !places.is_empty()
        });
        let entries = self.values.len() + self.queues.len();
        self.until_sweep = entries.max(MIN_SWEEP);
        self.values.shrink_to(2 * self.until_sweep);
        self.queues.shrink_to(2 * self.until_sweep);
    }
}

/// The reply to a release that finds `value`, which does not belong to its owner.
fn refusal(value: &Value, expires: Option<Timestamp>) -> Released {
    match (value, expires) {
        (Value::Text(_), Some(_)) | (Value::Group(_), _) => Released::Taken,
        (Value::Text(holder), None) if is_owner(contender_of(holder)) => Released::Taken,
        (Value::Text(_), None) | (Value::OtherType, _) => Released::Foreign,
    }
}

/// The time from `now` until `expires`. `Duration::MAX` for a lock without a TTL.
pub(super) fn remaining(expires: Timestamp, now: Timestamp) -> Duration {
    if expires == Timestamp::NEVER { Duration::MAX } else { expires.since(now) }
}

pub(super) fn foreign(what: &str) -> StoreError {
    StoreError::new(
        StoreErrorKind::Foreign,
        format!("under the key stands {what}: choose another key"),
    )
}

const MIN_SWEEP: usize = 64;
