//! Tracks the local waiters of each lock, because Redisson's messages name only the lock.

use std::collections::HashMap;
use std::time::Duration;

use redis::Value;
use tokio::time::Instant;

use super::names::channel_of;
use crate::backend::{Contended, Events, Holder, Lock};
use crate::util::mutex::Mutex;

/// The contenders that wait for a release, by the pub/sub channel of their lock.
#[derive(Debug, Default)]
pub(crate) struct Contenders(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    by_channel: HashMap<String, Vec<WaitingOwner>>,
    /// The size of `by_channel` at which expired entries are next removed.
    tidy_at: usize,
}

#[derive(Debug)]
struct WaitingOwner {
    lock: Lock,
    until: Instant,
}

impl Contenders {
    /// Registers a contender for the time `keep`. Call this before sending its request, since a
    /// message may overtake the reply.
    pub(crate) fn add(&self, lock: &Lock, keep: Duration) {
        let now = Instant::now();
        let mut waiting = self.0.lock();
        if waiting.by_channel.len() >= waiting.tidy_at.max(TIDY_FROM) {
            waiting.by_channel.retain(|_, places| {
                places.retain(|place| place.until > now);
                !places.is_empty()
            });
            waiting.tidy_at = 2 * waiting.by_channel.len();
        }
        let places = waiting.by_channel.entry(channel_of(&lock.key)).or_default();
        places.retain(|place| place.lock != *lock && place.until > now);
        places.push(WaitingOwner { lock: lock.clone(), until: now + keep });
    }

    /// Interprets the reply to a contender's acquire. `holder` is `None` if the lock was free.
    /// `hears` returns whether the contender will be notified of the next release.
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
                    // Every release notifies every contender, so each counts as first in the queue.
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
        let mut waiting = self.0.lock();
        let channel = channel_of(&lock.key);
        if let Some(places) = waiting.by_channel.get_mut(&channel) {
            places.retain(|place| place.lock != *lock);
            if places.is_empty() {
                waiting.by_channel.remove(&channel);
            }
        }
    }

    /// Wakes all contenders for the lock that the message's channel belongs to. Ignores the
    /// payload: a spurious wake-up is harmless.
    pub(crate) fn wake(&self, push: &[Value], events: &dyn Events) {
        let [.., Value::BulkString(channel), _text] = push else { return };
        let Ok(channel) = str::from_utf8(channel) else { return };
        let locks: Vec<_> = match self.0.lock().by_channel.get(channel) {
            Some(places) => places.iter().map(|place| place.lock.clone()).collect(),
            None => return,
        };
        for lock in &locks {
            events.next_in_line(&lock.key, &lock.owner, Duration::ZERO);
        }
    }
}

const TIDY_FROM: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::contract::{KEEP, lock};

    #[test]
    fn expired_contenders_are_forgotten_and_waiting_ones_are_kept() {
        let contenders = Contenders::default();
        contenders.add(&lock("waiting", "ours"), KEEP);

        for number in 0..TIDY_FROM {
            contenders.add(&lock(&number.to_string(), "ours"), Duration::ZERO);
        }

        let by_channel = &contenders.0.lock().by_channel;
        assert!(by_channel.contains_key(&channel_of("waiting")) && by_channel.len() == 2);
    }
}
