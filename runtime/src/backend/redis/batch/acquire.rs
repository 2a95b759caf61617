//! Acquires, several of which go in one pipeline.

use std::sync::Arc;
use std::time::Duration;

use redis::{Pipeline, RedisError, Value};

use crate::backend::redis::command::request::{AcquireMode, Request, Role};
use crate::backend::redis::command::{error, reply};
use crate::backend::redis::connection::Connection;
use crate::backend::redis::server::Trust;
use crate::backend::toolkit::batch::{Batched, fail_all};
use crate::backend::{Acquired, Lock, StoreError, StoreResult};

/// One owner's attempt to acquire a free lock.
pub(crate) struct Acquire {
    pub(crate) lock: Lock,
    pub(crate) lease: Duration,
}

impl Batched for Acquire {
    type Link = Connection;
    type Reply = Option<Acquired>;

    const OUTLIVES_ITS_CALLER: bool = false;

    fn may_join(&self, connection: &Connection) -> bool {
        let mode = connection.server.acquire_mode();
        // The router falls back to a script if a pipelined command is rejected.
        mode == AcquireMode::Together || mode == AcquireMode::Command && connection.server.is_routed
    }

    async fn alone(self, connection: &Arc<Connection>) -> StoreResult<Self::Reply> {
        let request = Request::acquire(&self.lock, self.lease, connection.server.acquire_mode());
        let reply = connection.send_if_served(&request).await?;
        reply.map(|reply| reply::acquired(reply, connection.state())).transpose()
    }

    async fn together(
        acquires: Vec<Self>,
        connection: Arc<Connection>,
    ) -> Vec<StoreResult<Self::Reply>> {
        let mut pipeline = Pipeline::with_capacity(acquires.len());
        for Self { lock, lease } in &acquires {
            pipeline.add_command(Request::set(lock, *lease));
        }
        let is_for_router = |it| error::redirect(&it).is_some() || error::is_syntax_error(&it);
        let read = |reply| {
            if connection.server.is_routed && error::in_reply(&reply).is_some_and(is_for_router) {
                return Ok(None);
            }
            read_set(reply, &connection).map(Some)
        };
        match connection.send_all(&pipeline, Role::Takes).await {
            Ok(replies) => replies.into_iter().map(read).collect(),
            Err(error) => fail_all(&error, acquires.len()),
        }
    }
}

/// Reads the reply to a `SET` in a pipeline, which may be an error reply.
pub(super) fn read_set(reply: Value, connection: &Connection) -> StoreResult<Acquired> {
    let Value::ServerError(error) = reply else {
        return reply::acquired(reply, connection.state());
    };
    Err(set_failed(&error.into(), connection))
}

pub(super) fn set_failed(error: &RedisError, connection: &Connection) -> StoreError {
    if error::is_syntax_error(error) {
        // A proxy has routed this request to an older Redis than the one that passed the self-test.
        connection.server.note_trust(Trust::Script);
    }
    connection.failed(error)
}
