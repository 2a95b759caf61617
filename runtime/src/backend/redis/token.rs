//! Fencing tokens by script, from the counter that suits the server.

use std::sync::Arc;
use std::time::Duration;

use super::command::fence::FenceKey;
use super::command::reply;
use super::command::request::Request;
use super::connection::Connection;
use crate::backend::{BoxFuture, Issued, Lock, StoreErrorKind, StoreResult};

/// Issues a token by one script, which may take the lock first.
pub(super) fn issue_by_script(
    connection: &Arc<Connection>,
    lock: &Lock,
    take: Option<Duration>,
) -> BoxFuture<StoreResult<Issued>> {
    let (connection, lock) = (Arc::clone(connection), lock.clone());
    Box::pin(async move {
        let issue =
            |fence| connection.request(Request::issue_token(&lock, fence, take), reply::issued);
        let fence = fence_of(&connection, &lock);
        match issue(fence).await {
            // The server just refused keys of several slots.
            Err(error) if error.kind == StoreErrorKind::Refused => {
                let in_slot = fence_of(&connection, &lock);
                if in_slot == fence { Err(error) } else { issue(in_slot).await }
            }
            issued => issued,
        }
    })
}

/// The counter that the lock's tokens come from.
pub(super) fn fence_of(connection: &Connection, lock: &Lock) -> FenceKey {
    if connection.server.is_clustered() {
        FenceKey::in_slot_of(&lock.key)
    } else {
        FenceKey::Server
    }
}
