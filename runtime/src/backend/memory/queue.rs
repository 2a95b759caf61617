//! The queue of contenders for each key, and their notification.

use std::sync::{Arc, Weak};
use std::time::Duration;

use uuid::Uuid;

use super::entry::Value;
use super::message::{Event, Message};
use super::place::{Place, forget_ended, position_of};
use super::state::State;
use crate::backend::{Lock, Released, contender_of};
use crate::util::clock::Timestamp;

impl State {
    /// Drops the queue of `key`, as if another program had deleted it.
    #[cfg(test)]
    pub(crate) fn forget_queue(&mut self, key: &str) {
        self.queues.remove(key);
    }

    /// The owners that queue for `key`, in order, and until when.
    #[cfg(test)]
    pub(crate) fn places(&self, key: &str) -> Vec<(Arc<str>, Timestamp)> {
        let places = self.places_of(key).iter();
        places.map(|place| (Arc::clone(&place.owner), place.deadline)).collect()
    }

    /// Notifies the first two reachable contenders that the lock is free. Returns whether there was
    /// any.
    pub(crate) fn wake(&mut self, key: &Arc<str>, claim: Duration, now: Timestamp) -> bool {
        let places = self.take_queue(key);
        let mut told = 0;
        for place in &places {
            if told < 2 && place.deadline > now && self.is_reachable(place) {
                let claim = if told == 0 { Duration::ZERO } else { claim };
                self.tell(key, place, Event::NextInLine { claim });
                told += 1;
            }
        }
        self.put_queue(key, places);
        told > 0
    }

    /// Grants a released lock to the next contender, or frees it.
    pub(super) fn hand_on(&mut self, key: &Arc<str>, claim: Duration, now: Timestamp) -> Released {
        let mut places = self.take_queue(key);
        forget_ended(&mut places, now);
        // A client that stopped listening may come back, so it keeps its place. It gets the lock
        // only if no contender is reachable.
        let reachable = places.iter().position(|place| self.is_reachable(place));
        let index = reachable.unwrap_or(0);
        if index >= places.len() {
            self.remove(key);
            return Released::Freed;
        }
        let chosen = places.remove(index);
        self.tell(key, &chosen, Event::Granted);
        // After the removal, the next contender is at `index`.
        if let Some(next) = places.get(index) {
            self.tell(key, next, Event::NextInLine { claim });
        }
        self.put_queue(key, places);
        self.insert(key, Value::Text(Arc::clone(&chosen.owner)), Some(now + claim), now);
        Released::Granted { owner: chosen.owner }
    }

    /// Whether the client that owns `place` is still listening.
    pub(super) fn is_reachable(&self, place: &Place) -> bool {
        self.listeners.get(&place.listener).is_some_and(|listener| listener.strong_count() > 0)
    }

    /// The contenders of `key`, in order of arrival.
    pub(super) fn places_of(&self, key: &str) -> &[Place] {
        self.queues.get(key).map(Vec::as_slice).unwrap_or_default()
    }

    /// Queues a message for the client that owns `place`, if it is still listening.
    pub(super) fn tell(&mut self, key: &Arc<str>, place: &Place, event: Event) {
        // The message keeps the listener alive, so that its last `Arc` is not dropped under the
        // mutex.
        if let Some(listener) = self.listeners.get(&place.listener).and_then(Weak::upgrade) {
            let (key, owner) = (Arc::clone(key), Arc::clone(&place.owner));
            self.messages.push(Message { listener, key, owner, event });
        }
    }

    pub(super) fn take_queue(&mut self, key: &str) -> Vec<Place> {
        if self.queues.is_empty() {
            // The usual case, in which the key need not be hashed.
            return Vec::new();
        }
        self.queues.remove(key).unwrap_or_default()
    }

    pub(super) fn put_queue(&mut self, key: &Arc<str>, places: Vec<Place>) {
        if !places.is_empty() {
            self.queues.insert(Arc::clone(key), places);
        }
    }

    /// Takes or refreshes a place in the queue. Returns the number of contenders ahead of it.
    pub(super) fn take_place(
        &mut self,
        lock: &Lock,
        deadline: Timestamp,
        listener: Uuid,
        now: Timestamp,
    ) -> usize {
        self.make_room(now);
        let contender = contender_of(&lock.owner);
        let places = self.queues.entry(Arc::clone(&lock.key)).or_default();
        match position_of(places, contender) {
            Some(own) => (places[own].deadline, places[own].listener) = (deadline, listener),
            None => places.push(Place { owner: contender.into(), deadline, listener }),
        }
        forget_ended(places, now);
        position_of(places, contender).unwrap_or(0)
    }

    pub(super) fn forget_place(&mut self, lock: &Lock) {
        if let Some(places) = self.queues.get_mut(&*lock.key) {
            if let Some(own) = position_of(places, contender_of(&lock.owner)) {
                places.remove(own);
            }
            if places.is_empty() {
                self.queues.remove(&*lock.key);
            }
        }
    }
}
