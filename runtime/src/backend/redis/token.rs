//! Fencing tokens on one server: by a transaction if it takes one, or else by a script.

use std::sync::Arc;
use std::time::Duration;

use super::batch::fenced_acquire::{FencedAcquire, Progress};
use super::command::fence::FenceKey;
use super::command::reply;
use super::command::request::Request;
use super::connection::Connection;
use crate::backend::redis::server::Fact;
use crate::backend::toolkit::batch::Batcher;
use crate::backend::{Issued, Lock, StoreErrorKind, StoreResult};

/// Takes a free lock and issues its token. What the transaction leaves undone is done by a script.
pub(super) async fn by_transaction(
    batcher: &Arc<Batcher<FencedAcquire>>,
    connection: &Arc<Connection>,
    acquire: FencedAcquire,
) -> StoreResult<Issued> {
    let (lock, lease) = (acquire.lock.clone(), acquire.lease);
    let take = match batcher.submit(connection, acquire).await {
        Ok(Progress::Done(issued)) => return Ok(issued),
        Ok(Progress::NotExecuted) => Some(lease),
        Ok(Progress::TokenMissing) => None,
        // The server just refused keys of several slots.
        Err(_) if connection.server.is(Fact::Clustered) => Some(lease),
        Err(error) => return Err(error),
    };
    // Boxed so that this rare path does not enlarge every request's future.
    Box::pin(by_script(connection, &lock, take)).await
}

/// Issues a token by one script, which may take the lock first.
pub(super) async fn by_script(
    connection: &Arc<Connection>,
    lock: &Lock,
    take: Option<Duration>,
) -> StoreResult<Issued> {
    let issue = |fence| connection.request(Request::issue_token(lock, fence, take), reply::issued);
    let fence = fence_of(connection, lock);
    match issue(fence).await {
        // The server just refused keys of several slots.
        Err(error) if error.kind == StoreErrorKind::Permanent => {
            let in_slot = fence_of(connection, lock);
            if in_slot == fence { Err(error) } else { issue(in_slot).await }
        }
        issued => issued,
    }
}

/// The counter that the lock's tokens come from.
pub(super) fn fence_of(connection: &Connection, lock: &Lock) -> FenceKey {
    if connection.server.is(Fact::Clustered) {
        FenceKey::in_slot_of(&lock.key)
    } else {
        FenceKey::Server
    }
}
