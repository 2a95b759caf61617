//! What decides whether a call that met another transaction waits, or is sent again.
//!
//! The calls of a connection run one after the other. While one waits for a row that somebody has
//! locked, all wait. So the server gives it up early, and the client sends it again behind the
//! others.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::backend::Lock;
use crate::util::clock::{Clock, Timestamp};
use crate::util::mutex::Mutex;

/// The keys whose latest call gave up waiting for its row. Further calls for them hardly wait, so
/// that even many of them do not hold up the calls for other keys.
#[derive(Debug)]
pub(super) struct BlockedKeys {
    state: Mutex<Blocked>,
    period: Duration,
}

#[derive(Debug)]
struct Blocked {
    keys: HashSet<Arc<str>>,
    /// When a call for one of them may wait in full again.
    next_wait: Timestamp,
}

/// The latest call for each lock, among those that are in flight on a connection.
#[derive(Debug, Default)]
pub(super) struct LatestCalls {
    latest: Mutex<HashMap<Lock, u64>>,
    /// Relaxed: the numbers only need to differ.
    next_number: AtomicU64,
}

/// A call that is in flight.
pub(super) struct Ticket<'a> {
    calls: &'a LatestCalls,
    lock: &'a Lock,
    number: u64,
}

impl BlockedKeys {
    pub(super) fn new(period: Duration) -> Self {
        Self {
            state: Mutex::new(Blocked { keys: HashSet::new(), next_wait: Timestamp::ZERO }),
            period,
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        self.state.lock().keys.contains(key)
    }

    /// Whether a call for `key` must not wait. One call in each period does wait: a key that is
    /// only very busy might never get through otherwise.
    pub(super) fn must_hurry(&self, key: &str) -> bool {
        let Blocked { keys, next_wait } = &mut *self.state.lock();
        if !keys.contains(key) {
            return false;
        }
        let now = Clock::Boot.now();
        let must_hurry = now < *next_wait;
        if !must_hurry {
            *next_wait = now + self.period;
        }
        must_hurry
    }

    pub(super) fn insert(&self, key: &Arc<str>) {
        let Blocked { keys, next_wait } = &mut *self.state.lock();
        // Keys that are never used again would stay. Forgetting one only costs a wait.
        if keys.len() >= MOST_KEYS {
            keys.clear();
        }
        if keys.is_empty() {
            *next_wait = Clock::Boot.now() + self.period;
        }
        keys.insert(Arc::clone(key));
    }

    pub(super) fn remove(&self, key: &str) {
        self.state.lock().keys.remove(key);
    }
}

impl LatestCalls {
    pub(super) fn enter<'a>(&'a self, lock: &'a Lock) -> Ticket<'a> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        self.latest.lock().insert(lock.clone(), number);
        Ticket { calls: self, lock, number }
    }
}

impl Ticket<'_> {
    /// Whether no call for this lock has been sent since. Otherwise this one must not be sent
    /// again: an acquire would take effect after the release that was meant to undo it.
    pub(super) fn is_latest(&self) -> bool {
        self.calls.latest.lock().get(self.lock) == Some(&self.number)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut latest = self.calls.latest.lock();
        if latest.get(self.lock) == Some(&self.number) {
            latest.remove(self.lock);
        }
    }
}

const MOST_KEYS: usize = 10_000;
