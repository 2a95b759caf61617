//! Logs the start and the end of an outage once, however many calls fail.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::telemetry;
use crate::error::LockError;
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
}

#[derive(Debug)]
struct Outage {
    began_at: Timestamp,
    last_failure_at: Timestamp,
    failures: usize,
    /// Whether the store was logged as unavailable. A request that fails for another reason must
    /// not hide that.
    is_announced: bool,
}

impl StoreHealth {
    /// Records that a call failed because of the store.
    pub(crate) fn failed(&self, now: Timestamp, error: &LockError) {
        let mut outage = self.outage.lock();
        let new = Outage { began_at: now, last_failure_at: now, failures: 0, is_announced: false };
        let current = outage.get_or_insert(new);
        let is_news = current.failures == 0 || error.is_outage() && !current.is_announced;
        current.last_failure_at = now;
        current.failures += 1;
        current.is_announced |= error.is_outage();
        self.is_down.store(true, Ordering::Relaxed);
        drop(outage);
        if is_news {
            telemetry::store_lost(error);
        }
    }

    /// The store served a call.
    pub(crate) fn served(&self, clock: Clock) {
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

/// The time without failures after which an outage is over.
const RECOVERY_TIME: Duration = Duration::from_secs(1);
