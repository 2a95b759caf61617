//! The timeout of a request that goes to all nodes.
//!
//! Each reply from a node restarts its timeout. But once a majority has answered the request, the other
//! nodes get only one more timeout. Otherwise a slow node would delay each split vote, and its backlog
//! would keep growing.

use std::sync::Arc;
use std::time::Duration;

use super::connection::NodeConnection;
use crate::backend::{BoxFuture, StoreResult};
use crate::util::clock::{Clock, Timestamp};
use crate::util::mutex::Mutex;

/// The times at which the nodes have replied to one request.
pub(super) struct Race {
    clock: Clock,
    majority: usize,
    replied_at: Mutex<Vec<Timestamp>>,
}

impl Race {
    pub(super) fn new(clock: Clock, majority: usize) -> Arc<Self> {
        Arc::new(Self { clock, majority, replied_at: Mutex::default() })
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
            race.replied_at.lock().push(race.clock.now());
            Ok(reply)
        })
    }

    /// The time since a majority has replied. Zero until then.
    pub(super) fn since_majority(&self) -> Duration {
        let at = self.replied_at.lock().get(self.majority - 1).copied();
        at.map_or(Duration::ZERO, |at| self.clock.now().since(at))
    }
}
