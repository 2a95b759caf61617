//! Logs the start and the end of a store outage once, however many calls fail.

use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::telemetry;
use crate::util::clock::{Clock, Timestamp};

/// The current outage of a client's store, if any.
#[derive(Debug, Default)]
pub(crate) struct StoreHealth(Mutex<Option<Outage>>);

#[derive(Debug)]
struct Outage {
    began_at: Timestamp,
    last_failure_at: Timestamp,
    failures: usize,
}

impl StoreHealth {
    /// Records that a call failed because of the store.
    pub(crate) fn failed(&self, now: Timestamp, error: &dyn Display) {
        let mut outage = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(outage) = &mut *outage {
            outage.last_failure_at = now;
            outage.failures += 1;
            return;
        }
        *outage = Some(Outage { began_at: now, last_failure_at: now, failures: 1 });
        drop(outage);
        telemetry::store_lost(error);
    }

    /// The store served a call.
    pub(crate) fn served(&self, clock: Clock) {
        let mut outage = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The outage continues while some calls still fail.
        let Some(over) =
            outage.take_if(|outage| clock.now().since(outage.last_failure_at) >= RECOVERY_TIME)
        else {
            return;
        };
        drop(outage);
        telemetry::store_back(over.failures, over.last_failure_at.since(over.began_at));
    }
}

/// The time without failures after which an outage is over.
const RECOVERY_TIME: Duration = Duration::from_secs(1);
