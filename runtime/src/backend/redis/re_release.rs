//! Repeats recent releases on a new primary, since the old primary may not have replicated them.

use std::sync::Arc;
use std::time::Duration;

use super::batch::release;
use super::command::request::Request;
use super::connection::Connection;
use super::format::LockFormat;
use super::redisson::names::channel_of;
use crate::backend::toolkit::batch::LARGEST_BATCH;
use crate::backend::{Lock, Released, StoreError, StoreResult};

/// Records a release made on `connection`. Fails if its server had been replaced by then.
pub(crate) fn remember(
    connection: &Connection,
    lock: Lock,
    claim: Duration,
    released: &Released,
) -> StoreResult<()> {
    let was_ours = matches!(released, Released::Freed | Released::Granted { .. });
    let generation = connection.state().generation();
    if was_ours && !connection.server.recent_releases.add(generation, lock, claim) {
        let address = connection.address();
        let text = format!("redis at {address} released the lock, but was no longer the primary");
        return Err(StoreError::transient(text));
    }
    Ok(())
}

/// Repeats on a new connection the recent releases of earlier primaries. Runs in the background: at
/// worst, a lock whose release fails here expires with its lease.
pub(crate) fn release_again(connection: &Arc<Connection>) {
    let generation = connection.state().generation();
    let (locks, claim) = connection.server.recent_releases.take_before(generation);
    if locks.is_empty() {
        return;
    }
    let connection = Arc::clone(connection);
    tokio::spawn(async move {
        let is_redisson = connection.server.config.format == LockFormat::Redisson;
        let (singly, locks): (Vec<_>, Vec<_>) =
            locks.into_iter().partition(|lock| is_redisson || !lock.kind.is_exclusive());
        for locks in locks.chunks(LARGEST_BATCH).chain(singly.chunks(1)) {
            let answered = match locks {
                [lock] if is_redisson => {
                    let request =
                        Request::redisson_release(lock, &channel_of(&lock.key), "PUBLISH");
                    connection.request(request, |_, _| Ok(())).await
                }
                [lock] => release::one(&connection, lock, claim).await.map(drop),
                locks => release::several(&connection, locks, claim).await.map(drop),
            };
            if answered.is_err() {
                // Retry on the next connection, which may lead to yet another primary.
                connection.server.recent_releases.put_back(locks, claim);
            }
        }
    });
}
