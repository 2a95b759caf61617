//! Acquires, several of which go in one pipeline, with their fencing tokens.
//!
//! An acquire with a token takes the lock and issues the token in one transaction, so that no other client
//! issues in between. Acquires of the same moment share the transaction and its token: tokens are only
//! compared with others of the same key.

use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, RedisError, Value};

use crate::backend::batch::{Batched, fail_all};
use crate::backend::redis::command::fence::{self, CounterReply, FenceKey};
use crate::backend::redis::command::request::{AcquireMode, Request};
use crate::backend::redis::command::role::Role;
use crate::backend::redis::command::{error, reply};
use crate::backend::redis::connection::{Connection, SendMode};
use crate::backend::{Acquired, Lock, StoreError, StoreErrorKind, StoreResult};

/// One owner's attempt to acquire a free lock.
pub(crate) struct Acquire {
    pub(crate) lock: Lock,
    pub(crate) lease: Duration,
    pub(crate) mode: AcquireMode,
    /// Whether to issue a fencing token as well.
    pub(crate) fenced: bool,
}

/// The outcome of an [`Acquire`].
pub(crate) struct Taken {
    pub(crate) acquired: Acquired,
    /// The fencing token. It is issued even if another owner holds the lock.
    pub(crate) token: Option<CounterReply>,
}

impl Batched for Acquire {
    type Link = Connection;
    /// `None` if the transaction did nothing because of another acquire in it.
    type Reply = Option<Taken>;

    const OUTLIVES_ITS_CALLER: bool = false;

    fn may_join(&self, _connection: &Connection) -> bool {
        self.mode == AcquireMode::Together
    }

    fn fits(&self, other: &Self) -> bool {
        self.fenced == other.fenced
    }

    async fn alone(self, connection: &Arc<Connection>) -> StoreResult<Option<Taken>> {
        if self.fenced {
            let nothing =
                || StoreError::new(StoreErrorKind::Unavailable, "redis sent no fencing token");
            let took = Self::together(vec![self], Arc::clone(connection)).await.pop();
            return took.ok_or_else(nothing)?;
        }
        let request = Request::acquire(&self.lock, self.lease, self.mode);
        let reply = connection.send(&request, SendMode::Plain).await?;
        let acquired = reply::acquired(reply, connection.address())?;
        Ok(Some(Taken { acquired, token: None }))
    }

    async fn together(
        acquires: Vec<Self>,
        connection: Arc<Connection>,
    ) -> Vec<StoreResult<Option<Taken>>> {
        // `fits` ensures that all or none are fenced.
        let fenced = matches!(acquires.first(), Some(Self { fenced: true, .. }));
        let took = match connection.send_all(&pipeline(&acquires, fenced), Role::Takes).await {
            Ok(replies) if fenced => transacted(replies, acquires.len(), &connection),
            Ok(replies) => Ok(read(replies, None, &connection)),
            Err(error) => Err(error),
        };
        took.unwrap_or_else(|error| fail_all(&error, acquires.len()))
    }
}

fn pipeline(acquires: &[Acquire], fenced: bool) -> Pipeline {
    let mut pipeline = Pipeline::with_capacity(acquires.len() + if fenced { 3 } else { 0 });
    if fenced {
        pipeline.cmd("MULTI");
    }
    for Acquire { lock, lease, .. } in acquires {
        pipeline.add_command(Request::set(lock, *lease));
    }
    if fenced {
        pipeline.add_command(fence::issue_token(FenceKey::Server)).cmd("EXEC");
    }
    pipeline
}

/// The answers to the acquires of a transaction.
fn transacted(
    mut replies: Vec<Value>,
    count: usize,
    connection: &Connection,
) -> StoreResult<Vec<StoreResult<Option<Taken>>>> {
    let mut executed = match replies.pop() {
        Some(Value::Array(executed)) => executed,
        refusal => return refused(&replies, &refusal.unwrap_or(Value::Nil), connection),
    };
    let token = match executed.pop() {
        // Require one reply for each acquire, since a missing reply would shift the others.
        _ if executed.len() != count => None,
        Some(Value::BulkString(id)) => fence::counter_reply(&id),
        Some(Value::Nil) => Some(CounterReply::Unready),
        // The error is about the counter, and not about a lock.
        Some(Value::ServerError(error)) if error.code() == "WRONGTYPE" => {
            return Err(error::no_token(connection.address()));
        }
        Some(Value::ServerError(error)) => return Err(connection.failed(&error.into())),
        _ => None,
    };
    match token {
        Some(token) => Ok(read(executed, Some(token), connection)),
        None => Err(reply::unexpected(&Value::Array(executed), connection.address())),
    }
}

/// The answers to the acquires of a transaction whose `EXEC` was refused. `queued` has the replies
/// to the commands before `EXEC`. Fails if no acquire caused the refusal.
fn refused(
    queued: &[Value],
    refusal: &Value,
    connection: &Connection,
) -> StoreResult<Vec<StoreResult<Option<Taken>>>> {
    let error_in = |reply: &Value| match reply {
        Value::ServerError(error) => Some(failed(&error.clone().into(), connection)),
        _ => None,
    };
    let [begun, acquires @ .., issued] = queued else {
        return Err(reply::unexpected(refusal, connection.address()));
    };
    if let Some(error) = error_in(begun).or_else(|| error_in(issued)) {
        return Err(error);
    }
    let mut answers = Vec::new();
    for reply in acquires {
        answers.push(error_in(reply).map_or(Ok(None), Err));
    }
    if answers.iter().all(Result::is_ok) {
        return Err(
            error_in(refusal).unwrap_or_else(|| reply::unexpected(refusal, connection.address()))
        );
    }
    Ok(answers)
}

fn read(
    replies: Vec<Value>,
    token: Option<CounterReply>,
    connection: &Connection,
) -> Vec<StoreResult<Option<Taken>>> {
    let mut answers = Vec::with_capacity(replies.len());
    for reply in replies {
        let acquired = match reply {
            Value::ServerError(error) => Err(failed(&error.into(), connection)),
            reply => reply::acquired(reply, connection.address()),
        };
        answers.push(acquired.map(|acquired| Some(Taken { acquired, token })));
    }
    answers
}

fn failed(error: &RedisError, connection: &Connection) -> StoreError {
    if error::is_syntax_error(error) {
        // The server is older than it said: the next acquires go by script.
        connection.server.mark_old();
    }
    connection.failed(error)
}
