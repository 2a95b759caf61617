//! What a simulator sees inside of a client.

use std::sync::Arc;
use std::time::Duration;

use super::LockClient;

/// A client's state at one moment.
#[derive(Debug, Default)]
pub struct ClientSnapshot {
    /// The key, the owner and the remaining time of each valid hold.
    pub holds: Vec<(Arc<str>, Arc<str>, Duration)>,
    /// The keys for which callers wait.
    pub awaited: Vec<Arc<str>>,
    /// Whether the client holds, awaits and owes nothing.
    pub is_quiet: bool,
}

impl ClientSnapshot {
    /// Looks into `client`, and changes nothing.
    #[must_use]
    pub fn of(client: &LockClient) -> Self {
        let (now, table) = (client.0.state.now(), client.0.state.table());
        let valid = table.watchdog.tagged_leases().filter_map(|(.., lease)| {
            let (lock, left) =
                (lease.lock().clone(), lease.deadline().min(lease.limit()).since(now));
            (!left.is_zero() && lease.over_at(now).is_none())
                .then_some((lock.key, lock.owner, left))
        });
        let awaited = table.waiters.awaited().into_iter().map(|(key, ..)| key).collect();
        Self { holds: valid.collect(), awaited, is_quiet: table.is_quiet() }
    }
}
