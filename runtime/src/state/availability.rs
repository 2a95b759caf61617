//! Which servers of a store are unavailable.
//!
//! Of the requests that have ended, the one that was sent last decides. So a server is unavailable
//! from a failure until its next answer, and a timeout on one connection does not count if another
//! has answered meanwhile. Nothing here measures time: a request times out by its store's settings.

use std::collections::BTreeMap;

use crate::backend::{Cause, StoreError};
use crate::util::clock::Timestamp;
use crate::util::mutex::Mutex;

/// The deciding request of each [shard](crate::backend::Backend::shard). A quorum is one shard.
#[derive(Debug, Default)]
pub(super) struct Availability(Mutex<BTreeMap<usize, Outcome>>);

#[derive(Debug)]
struct Outcome {
    sent_at: Timestamp,
    outage: Option<StoreError>,
}

impl Availability {
    /// Records that a request has ended, with an `error` or with an answer.
    pub(super) fn record(&self, shard: usize, sent_at: Timestamp, error: Option<&StoreError>) {
        if error.is_some_and(StoreError::is_transient) {
            // It neither begins an outage nor ends one. A refusal, in contrast, is an answer.
            return;
        }
        let mut latest = self.0.lock();
        if latest.get(&shard).is_none_or(|known| known.sent_at <= sent_at) {
            let outage = error.filter(|error| error.cause != Cause::Request).cloned();
            latest.insert(shard, Outcome { sent_at, outage });
        }
    }

    pub(super) fn outage(&self, shard: usize) -> Option<StoreError> {
        self.0.lock().get(&shard)?.outage.clone()
    }
}
