//! Acquires with a fencing token.
//!
//! The lock is taken and the token issued in one transaction, so that no other client gets a token
//! in between. Concurrent acquires share the transaction and its token: tokens are only compared
//! with others of the same key.

use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, Value};

use super::acquire::{read_set, set_failed};
use crate::backend::redis::command::fence::{self, CounterReply, FenceKey};
use crate::backend::redis::command::request::{Request, Role};
use crate::backend::redis::command::{error, reply};
use crate::backend::redis::connection::Connection;
use crate::backend::toolkit::batch::{Batched, fail_all};
use crate::backend::{Acquired, Issued, Lock, StoreError, StoreErrorKind, StoreResult};

/// One owner's attempt to acquire a free lock, and to get a token for it.
pub(crate) struct FencedAcquire {
    pub(crate) lock: Lock,
    pub(crate) lease: Duration,
}

/// How far a [`FencedAcquire`] got.
pub(crate) enum Progress {
    Done(Issued),
    /// The transaction did nothing, because of another acquire in it.
    NotExecuted,
    /// The owner holds the lock, but the counter was [not ready](CounterReply::Unready).
    TokenMissing,
}

impl Batched for FencedAcquire {
    type Link = Connection;
    type Reply = Progress;

    const OUTLIVES_ITS_CALLER: bool = false;

    async fn alone(self, connection: &Arc<Connection>) -> StoreResult<Progress> {
        let nothing = || StoreError::transient("redis sent no fencing token");
        transact(&[self], connection).await?.pop().ok_or_else(nothing)?
    }

    async fn together(
        acquires: Vec<Self>,
        connection: Arc<Connection>,
    ) -> Vec<StoreResult<Progress>> {
        let replies = transact(&acquires, &connection).await;
        replies.unwrap_or_else(|error| fail_all(&error, acquires.len()))
    }
}

/// Sends the transaction at the first poll. Returns one result for each acquire.
async fn transact(
    acquires: &[FencedAcquire],
    connection: &Connection,
) -> StoreResult<Vec<StoreResult<Progress>>> {
    let mut pipeline = Pipeline::with_capacity(acquires.len() + 3);
    pipeline.cmd("MULTI");
    for FencedAcquire { lock, lease } in acquires {
        pipeline.add_command(Request::set(lock, *lease));
    }
    pipeline.add_command(fence::issue_token(FenceKey::Server)).cmd("EXEC");

    let mut replies = connection.send_all(&pipeline, Role::Takes).await?;
    let mut executed = match replies.pop() {
        Some(Value::Array(executed)) => executed,
        refusal => return refused(&replies, &refusal.unwrap_or(Value::Nil), connection),
    };
    let counter = match executed.pop() {
        // Require one reply for each acquire, since a missing reply would shift the others.
        _ if executed.len() != acquires.len() => None,
        Some(Value::BulkString(id)) => fence::counter_reply(&id),
        Some(Value::Nil) => Some(CounterReply::Unready),
        Some(Value::ServerError(error)) => {
            let error = connection.failed(&error.into());
            // A wrong type is that of the counter, and not of a lock.
            let is_foreign = error.kind == StoreErrorKind::Foreign;
            return Err(if is_foreign { error::no_token(connection.address()) } else { error });
        }
        _ => None,
    };
    let Some(counter) = counter else {
        return Err(reply::unexpected(&Value::Array(executed), connection.state()));
    };
    let progress = executed.into_iter().zip(acquires).map(|(reply, acquire)| {
        Ok(match (read_set(reply, connection)?, counter) {
            (Acquired::HeldBy(owner), _) if owner != acquire.lock.owner => {
                Progress::Done(Issued::HeldBy(owner))
            }
            (_, CounterReply::Token(token)) => Progress::Done(Issued::Token(token)),
            (_, CounterReply::Unready) => Progress::TokenMissing,
        })
    });
    Ok(progress.collect())
}

/// The results of a transaction whose `EXEC` was refused. `queued` has the replies to the commands
/// before `EXEC`. Fails if no acquire caused the refusal.
fn refused(
    queued: &[Value],
    refusal: &Value,
    connection: &Connection,
) -> StoreResult<Vec<StoreResult<Progress>>> {
    let error_in = |reply| error::in_reply(reply).map(|error| set_failed(&error, connection));
    let unexpected = || reply::unexpected(refusal, connection.state());
    let [multi, sets @ .., counter] = queued else { return Err(unexpected()) };
    if let Some(error) = error_in(multi).or_else(|| error_in(counter)) {
        return Err(error);
    }
    let results: Vec<_> =
        sets.iter().map(|reply| error_in(reply).map_or(Ok(Progress::NotExecuted), Err)).collect();
    if results.iter().all(Result::is_ok) {
        return Err(error_in(refusal).unwrap_or_else(unexpected));
    }
    Ok(results)
}
