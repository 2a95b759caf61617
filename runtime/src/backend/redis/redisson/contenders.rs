//! Who of this process waits for which lock: a message names the lock alone.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redis::Value;
use tokio::time::Instant;

use super::names::channel_of;
use crate::backend::{Contended, Events, Holder, Lock};

/// The contenders that were refused and listen, by the channel of their lock.
#[derive(Debug, Default)]
pub(crate) struct Contenders(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    by_channel: HashMap<String, Vec<Place>>,
    /// With more places than this, those whose time is over are forgotten.
    tidy_at: usize,
}

#[derive(Debug)]
struct Place {
    lock: Lock,
    until: Instant,
}

impl Contenders {
    /// Remembers a contender for the time `keep`, before it asks: a message may overtake the answer.
    pub(crate) fn add(&self, lock: &Lock, keep: Duration) {
        let now = Instant::now();
        let mut waiting = self.lock();
        if waiting.by_channel.len() >= waiting.tidy_at.max(TIDY_FROM) {
            waiting.by_channel.retain(|_, places| {
                retain(places, &|place| place.until > now);
                !places.is_empty()
            });
            waiting.tidy_at = 2 * waiting.by_channel.len();
        }
        let places = waiting.by_channel.entry(channel_of(&lock.key)).or_default();
        retain(places, &|place| place.lock != *lock && place.until > now);
        places.push(Place { lock: lock.clone(), until: now + keep });
    }

    /// What it means for a contender that the server named `holder`, or none if the lock was free. `hears` says
    /// whether the next release reaches it.
    pub(crate) fn answered(
        &self,
        lock: &Lock,
        holder: Option<Holder>,
        hears: impl FnOnce() -> bool,
    ) -> Contended {
        let won = match holder {
            None => Contended::Granted,
            Some(holder) if holder.owner == lock.owner => Contended::Mine,
            Some(Holder { owner: holder, remaining }) => {
                return if hears() {
                    // It is told of every release, as if it were the next one.
                    Contended::Queued { holder, remaining, ahead: 0 }
                } else {
                    Contended::Held { holder, remaining }
                };
            }
        };
        self.remove(lock);
        won
    }

    /// Forgets a contender that has its lock, or gave up.
    pub(crate) fn remove(&self, lock: &Lock) {
        let mut waiting = self.lock();
        let channel = channel_of(&lock.key);
        if let Some(places) = waiting.by_channel.get_mut(&channel) {
            retain(places, &|place| place.lock != *lock);
            if places.is_empty() {
                waiting.by_channel.remove(&channel);
            }
        }
    }

    /// Has those look who wait for the lock of a message's channel, whatever it says: to look once too often does no
    /// harm.
    pub(crate) fn wake(&self, push: &[Value], events: &dyn Events) {
        let [.., Value::BulkString(channel), _text] = push else { return };
        let Ok(channel) = str::from_utf8(channel) else { return };
        let mut locks = Vec::new();
        if let Some(places) = self.lock().by_channel.get_mut(channel) {
            for place in places {
                locks.push(place.lock.clone());
            }
        }
        for lock in &locks {
            events.next_in_line(&lock.key, &lock.owner, Duration::ZERO);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        // Each change leaves it whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `Vec::retain`, compiled once for all conditions.
fn retain(places: &mut Vec<Place>, keep: &dyn Fn(&Place) -> bool) {
    places.retain(keep);
}

const TIDY_FROM: usize = 1000;
