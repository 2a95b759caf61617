//! Tells a store outage from waits that are too short, and logs its start and its end once, however
//! many calls fail.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::telemetry;
use crate::util::clock::{Clock, Timestamp};
use crate::util::mutex::Mutex;

/// The current outage of a client's store, if any.
#[derive(Debug, Default)]
pub(crate) struct StoreHealth {
    outage: Mutex<Option<Outage>>,
    /// Whether there is an outage, so that calls to a healthy store need not take the mutex.
    ///
    /// Written under the mutex. Relaxed: a call that misses a change leaves the log entry to the next.
    is_down: AtomicBool,
    /// Since when requests go unanswered, and whether the last of them had a connection.
    silence: Mutex<Option<(Timestamp, bool)>>,
    /// Whether `silence` still goes on.
    ///
    /// Relaxed: a missed change misjudges one call, which has failed anyway.
    is_silent: AtomicBool,
}

#[derive(Debug)]
struct Outage {
    began_at: Timestamp,
    last_failure_at: Timestamp,
    failures: usize,
}

impl StoreHealth {
    /// Records that a call failed because of the store.
    pub(crate) fn failed(&self, now: Timestamp, error: &dyn Display) {
        let mut outage = self.outage.lock();
        if let Some(outage) = &mut *outage {
            outage.last_failure_at = now;
            outage.failures += 1;
            return;
        }
        *outage = Some(Outage { began_at: now, last_failure_at: now, failures: 1 });
        self.is_down.store(true, Ordering::Relaxed);
        drop(outage);
        telemetry::store_lost(error);
    }

    /// Records that a request of `asked_at` is given up without an answer. Returns whether the store
    /// has had a fair time, which calls with a short `wait` only give it together.
    pub(crate) fn is_silent_for_long(
        &self,
        asked_at: Timestamp,
        now: Timestamp,
        is_connected: bool,
    ) -> bool {
        let mut silence = self.silence.lock();
        let goes_on = self.is_silent.swap(true, Ordering::Relaxed);
        // A connection that has opened since is an answer too.
        let before =
            silence.filter(|(_, was_connected)| goes_on && (*was_connected || !is_connected));
        // A short request counts for later ones from its end only. It may have been two round trips,
        // of which the store answered the first, and the release that follows it needs a third.
        let counts_from = if now.since(asked_at) < FAIR_TIME { now } else { asked_at };
        let since = before.map_or(counts_from, |(since, _)| since.min(counts_from));
        *silence = Some((since, is_connected));
        now.since(since) >= FAIR_TIME
    }

    /// Whether the store has answered nothing since a request was given up.
    pub(crate) fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }

    /// The store has answered some request. One that was given up is followed by a release, so a
    /// store that is only far away gets here even if no call waits long enough.
    pub(crate) fn answered(&self) {
        // A write would make all threads compete for the cache line.
        if self.is_silent() {
            self.is_silent.store(false, Ordering::Relaxed);
        }
    }

    /// The store served a call.
    pub(crate) fn served(&self, clock: Clock) {
        self.answered();
        if !self.is_down.load(Ordering::Relaxed) {
            return;
        }
        let mut outage = self.outage.lock();
        // The outage continues while some calls still fail.
        let Some(over) =
            outage.take_if(|outage| clock.now().since(outage.last_failure_at) >= RECOVERY_TIME)
        else {
            return;
        };
        self.is_down.store(false, Ordering::Relaxed);
        drop(outage);
        telemetry::store_back(over.failures, over.last_failure_at.since(over.began_at));
    }
}

/// A silence that no distance explains. By default a node of a quorum has as long to answer.
const FAIR_TIME: Duration = Duration::from_millis(250);

/// The time without failures after which an outage is over.
const RECOVERY_TIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_millis(millis)
    }

    #[test]
    fn silence_of_short_waits_counts_from_the_end_of_the_first() {
        let health = StoreHealth::default();

        assert!(!health.is_silent_for_long(at(0), at(200), true));
        assert!(!health.is_silent_for_long(at(220), at(260), true));
        assert!(health.is_silent_for_long(at(410), at(450), true));
    }

    #[test]
    fn one_long_wait_is_enough_also_for_the_short_ones_after_it() {
        let health = StoreHealth::default();

        assert!(health.is_silent_for_long(at(0), at(250), true));
        assert!(health.is_silent_for_long(at(250), at(260), true));
    }
}
