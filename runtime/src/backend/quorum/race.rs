//! The timeout of a request that goes to all nodes.
//!
//! Each reply from a node restarts its timeout, up to a cap. But once a majority has answered the request,
//! the other nodes get only one more timeout. Otherwise a slow node would delay each split vote, and its
//! backlog would keep growing.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::connection::NodeConnection;
use crate::backend::{BoxFuture, StoreResult};
use crate::util::clock::{Clock, Timestamp};

/// Records when a majority of the nodes has answered one request.
pub(super) struct Race {
    clock: Clock,
    majority: usize,
    /// Relaxed, because no other memory is read by it.
    answers: AtomicUsize,
    won_at: OnceLock<Timestamp>,
}

impl Race {
    pub(super) fn new(clock: Clock, majority: usize) -> Arc<Self> {
        Arc::new(Self { clock, majority, answers: AtomicUsize::new(0), won_at: OnceLock::new() })
    }

    /// Wraps the `request` to one of the nodes in its timeout.
    pub(super) fn run<T: 'static>(
        self: &Arc<Self>,
        connection: &Arc<NodeConnection>,
        key: &Arc<str>,
        request: impl Future<Output = StoreResult<T>> + Send + 'static,
    ) -> BoxFuture<StoreResult<T>> {
        let (race, connection, key) = (Arc::clone(self), Arc::clone(connection), Arc::clone(key));
        Box::pin(async move {
            let silent_for = || connection.silent_for(&key).max(race.since_majority());
            let reply = connection.node.within(request, silent_for).await?;
            if race.answers.fetch_add(1, Ordering::Relaxed) + 1 == race.majority {
                race.won_at.get_or_init(|| race.clock.now());
            }
            Ok(reply)
        })
    }

    /// The time since a majority has replied. Zero until then.
    pub(super) fn since_majority(&self) -> Duration {
        self.won_at.get().map_or(Duration::ZERO, |at| self.clock.now().since(*at))
    }
}
