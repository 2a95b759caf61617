//! The data and logic of the memory store. Does no I/O; callers pass in the time.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use foldhash::HashMap;
use uuid::Uuid;

use super::entry::{Entry, Value};
use super::group::Group;
use super::message::Message;
use super::place::{Place, forget_ended};
use crate::backend::{
    Acquired, Contended, Events, Freed, Holder, Issued, Lock, Released, Renewal, Renewed,
    StoreResult,
};
use crate::util::clock::Timestamp;

#[derive(Default)]
#[cfg_attr(test, derive(Clone))]
pub(crate) struct State {
    pub(super) values: HashMap<Arc<str>, Entry>,
    /// The contenders of each key, in order of arrival.
    pub(super) queues: HashMap<Arc<str>, Vec<Place>>,
    /// The clients that listen for events.
    pub(super) listeners: BTreeMap<Uuid, Weak<dyn Events>>,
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

impl State {
    pub(crate) fn new(epoch_micros: u64) -> Self {
        Self { epoch_micros, ..Self::default() }
    }

    /// A state whose tokens count on from `last_token`, whatever the time.
    pub(super) fn counting_from(last_token: u64) -> Self {
        Self { last_token, ..Self::default() }
    }

    pub(crate) fn listen(&mut self, id: Uuid, events: Weak<dyn Events>) {
        self.listeners.retain(|_, listener| listener.strong_count() > 0);
        self.listeners.insert(id, events);
    }

    #[cfg(test)]
    pub(crate) fn listeners(&self) -> usize {
        self.listeners.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&mut self, now: Timestamp) -> bool {
        self.sweep(now);
        self.values.is_empty() && self.queues.is_empty()
    }

    pub(crate) fn remove(&mut self, key: &str) {
        self.values.remove(key);
    }

    /// The entry of `key`. Removes it if it has expired.
    pub(crate) fn entry(&mut self, key: &str, now: Timestamp) -> Option<Entry> {
        let entry = self.values.get_mut(key)?;
        if entry.has_expired(now) {
            self.values.remove(key);
            return None;
        }
        if let Value::Group(group) = &mut entry.value
            && group.first_end() <= now
        {
            Arc::make_mut(group).remove_expired(now);
        }
        Some(entry.clone())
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
        lease: Duration,
        claim: Duration,
        now: Timestamp,
    ) -> StoreResult<Acquired> {
        match self.entry(&lock.key, now) {
            // A free lock is taken whatever the queue says.
            None => {
                self.hold(lock, now + lease, now);
                Ok(Acquired::Granted)
            }
            Some(entry) if lock.kind.is_exclusive() || entry.belongs_to(lock) => {
                entry.into_owner().map(Acquired::HeldBy)
            }
            Some(entry) => Ok(self.enter(lock, entry, lease, claim, now)?.into_acquired(lock)),
        }
    }

    /// As [`acquire`](Self::acquire), or takes a place in the queue for the time `keep`.
    pub(crate) fn contend(
        &mut self,
        lock: &Lock,
        lease: Duration,
        claim: Duration,
        keep: Duration,
        listener: Uuid,
        now: Timestamp,
    ) -> StoreResult<Contended> {
        let contended = match self.entry(&lock.key, now) {
            Some(entry) if entry.belongs_to(lock) => {
                self.forget_place(lock);
                Contended::Mine
            }
            entry if !lock.kind.is_exclusive() => {
                self.enter_from_queue(lock, entry, lease, claim, now)?
            }
            Some(entry) => entry.into_held(now)?,
            None => {
                self.forget_place(lock);
                self.hold(lock, now + lease, now);
                Contended::Granted
            }
        };
        let Contended::Held { holder, remaining } = contended else { return Ok(contended) };
        let ahead = self.take_place(lock, now + keep, listener, now);
        Ok(Contended::Queued { holder, remaining, ahead })
    }

    pub(crate) fn issue_token(
        &mut self,
        lock: &Lock,
        take: Option<Duration>,
        now: Timestamp,
    ) -> StoreResult<Issued> {
        match (self.entry(&lock.key, now), take) {
            (None, None) => return Ok(Issued::Gone),
            (None, Some(lease)) => self.hold(lock, now + lease, now),
            (Some(entry), _) if entry.belongs_to(lock) => {}
            (Some(entry), _) => return entry.into_owner().map(Issued::HeldBy),
        }
        let clock = self.epoch_micros + now.as_nanos() / 1_000;
        self.last_token = clock.max(self.last_token + 1);
        Ok(Issued::Token(self.last_token))
    }

    pub(crate) fn raise(&mut self, lock: &Lock, token: u64, now: Timestamp) -> StoreResult<Issued> {
        let Some(entry) = self.entry(&lock.key, now) else { return Ok(Issued::Gone) };
        if !entry.belongs_to(lock) {
            return entry.into_owner().map(Issued::HeldBy);
        }
        self.last_token = token.max(self.last_token);
        Ok(Issued::Token(token))
    }

    /// If this request also admits queued contenders to a group, they must confirm within `claim`.
    pub(crate) fn renew(&mut self, renewal: &Renewal, claim: Duration, now: Timestamp) -> Renewed {
        if !renewal.lock.kind.is_exclusive() {
            return self.bring_along(renewal, &[], claim, now).0;
        }
        match self.entry(&renewal.lock.key, now) {
            None => Renewed::Gone,
            Some(entry) if entry.belongs_to(&renewal.lock) => {
                let mut expires = entry.expires.unwrap_or(now);
                renewal.apply(&mut expires, now);
                self.hold(&renewal.lock, expires, now);
                Renewed::Renewed
            }
            Some(Entry { value: Value::OtherType, .. }) => Renewed::Foreign,
            Some(_) => Renewed::Taken,
        }
    }

    pub(crate) fn release(&mut self, lock: &Lock, claim: Duration, now: Timestamp) -> Released {
        // The usual case takes one lookup: the owner holds the lock, and nobody waits.
        if self.queues.is_empty()
            && let Some((key, entry)) = self.values.remove_entry(&*lock.key)
        {
            if entry.belongs_to(lock) && !entry.has_expired(now) {
                return Released::Freed;
            }
            self.values.insert(key, entry);
        }
        self.forget_place(lock);
        match self.entry(&lock.key, now) {
            // The lock expired or was deleted. Grant it to the next contender anyway.
            None => {
                self.hand_on(&lock.key, claim, now);
                Released::Gone
            }
            Some(entry) if entry.belongs_to(lock) => self.hand_on(&lock.key, claim, now),
            Some(entry) => self.leave(lock, entry, claim, now),
        }
    }

    pub(crate) fn free(&mut self, lock: &Lock, now: Timestamp) -> Freed {
        self.forget_place(lock);
        let released = match self.entry(&lock.key, now) {
            None => Released::Gone,
            Some(entry) if entry.belongs_to(lock) => {
                self.remove(&lock.key);
                Released::Freed
            }
            Some(entry) => entry.into_not_released(now),
        };
        let is_awaited = released == Released::Freed && self.queues.contains_key(&*lock.key);
        Freed { released, is_awaited }
    }

    pub(crate) fn inspect(&mut self, key: &str, now: Timestamp) -> StoreResult<Option<Holder>> {
        self.entry(key, now).map(|entry| entry.into_holder(now)).transpose()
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
        self.values.retain(|_, entry| !entry.has_expired(now));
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

const MIN_SWEEP: usize = 64;
