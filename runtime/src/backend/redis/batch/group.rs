//! Requests for shared and limited locks, several of which go in one script: for one key or for many.
//!
//! A reply of `None` means that the request has not taken effect, and that its caller must send the
//! script for it alone. That joins other holders, or gets the request's own error or redirect.

use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use super::scripted;
use crate::backend::redis::command::group::{Admission, GroupStep};
use crate::backend::redis::command::reply;
use crate::backend::redis::command::request::{AcquireMode, Request};
use crate::backend::redis::connection::Connection;
use crate::backend::toolkit::batch::{Batched, Batcher, fail_all};
use crate::backend::{Acquired, Lock, Released, Renewal, Renewed, StoreResult};
use crate::options::LockKind;
use crate::util::instance::is_owner;

/// The pending batches of one connection.
#[derive(Default)]
pub(crate) struct GroupBatches {
    enters: Arc<Batcher<Enter>>,
    leaves: Arc<Batcher<Leave>>,
}

/// An attempt to acquire a lock for a lease.
struct Enter(Renewal);

/// Ends one owner's hold, even if the caller is cancelled before the batch is sent.
struct Leave {
    lock: Lock,
    claim: Duration,
}

impl GroupBatches {
    /// Tries to acquire a lock, batched with concurrent acquires.
    pub(crate) async fn enter(
        &self,
        connection: &Arc<Connection>,
        lock: &Lock,
        lease: Duration,
    ) -> StoreResult<Option<Acquired>> {
        self.enters.submit(connection, Enter(Renewal::new(lock.clone(), lease))).await
    }

    /// Releases a lock, batched with concurrent releases.
    pub(crate) async fn leave(
        &self,
        connection: &Arc<Connection>,
        lock: &Lock,
        claim: Duration,
    ) -> StoreResult<Option<Released>> {
        self.leaves.submit(connection, Leave { lock: lock.clone(), claim }).await
    }
}

impl Batched for Enter {
    type Link = Connection;
    type Reply = Option<Acquired>;

    const OUTLIVES_ITS_CALLER: bool = false;

    /// Takes a free lock as an exclusive acquire does, and leaves joining others to the second request.
    async fn alone(self, connection: &Arc<Connection>) -> StoreResult<Self::Reply> {
        let (Renewal { lock, lease, .. }, server) = (&self.0, &connection.server);
        let mode = server.acquire_mode();
        if mode == AcquireMode::Script || server.other_holders.are_expected() {
            let request = Request::enter(lock, *lease, server.admission());
            let reply = connection.send_if_served(&request).await?;
            return reply.map(|it| reply::entered(it, lock, connection.state())).transpose();
        }
        let request = Request::acquire(lock, *lease, mode);
        let Some(reply) = connection.send_if_served(&request).await? else { return Ok(None) };
        match reply::acquired(reply, connection.state())? {
            Acquired::HeldBy(holder) if may_have_room(&holder, lock) => {
                server.other_holders.note_seen();
                Ok(None)
            }
            acquired => Ok(Some(acquired)),
        }
    }

    async fn together(
        enters: Vec<Self>,
        connection: Arc<Connection>,
    ) -> Vec<StoreResult<Self::Reply>> {
        let holds: Vec<_> = enters.into_iter().map(|Self(hold)| hold).collect();
        let admission = connection.server.admission();
        let read = |(reply, hold): (Option<Value>, &Renewal)| {
            reply.map(|it| reply::entered(it, &hold.lock, connection.state())).transpose()
        };
        match send_batch(&connection, GroupStep::Enter, &holds, admission).await {
            Ok(replies) => replies.into_iter().zip(&holds).map(read).collect(),
            Err(error) => fail_all(&error, holds.len()),
        }
    }
}

impl Batched for Leave {
    type Link = Connection;
    type Reply = Option<Released>;

    const OUTLIVES_ITS_CALLER: bool = true;

    fn fits(&self, other: &Self) -> bool {
        self.claim == other.claim
    }

    async fn alone(self, connection: &Arc<Connection>) -> StoreResult<Self::Reply> {
        let admission = Admission { claim: self.claim, ..connection.server.admission() };
        let reply = connection.send_if_served(&Request::leave(&self.lock, admission)).await?;
        reply.map(|it| reply::left(&it, connection.state())).transpose()
    }

    async fn together(
        leaves: Vec<Self>,
        connection: Arc<Connection>,
    ) -> Vec<StoreResult<Self::Reply>> {
        // `fits` ensures that all have the same claim.
        let claim = leaves.first().map_or(Duration::ZERO, |leave| leave.claim);
        let admission = Admission { claim, ..connection.server.admission() };
        let holds: Vec<_> =
            leaves.into_iter().map(|leave| Renewal::new(leave.lock, Duration::ZERO)).collect();
        let read =
            |reply: Option<Value>| reply.map(|it| reply::left(&it, connection.state())).transpose();
        match send_batch(&connection, GroupStep::Leave, &holds, admission).await {
            Ok(replies) => replies.into_iter().map(read).collect(),
            Err(error) => fail_all(&error, holds.len()),
        }
    }
}

/// Renews holds at the first poll.
pub(crate) async fn renew(
    connection: &Connection,
    batch: &[Renewal],
) -> StoreResult<Vec<Option<Renewed>>> {
    let replies =
        send_batch(connection, GroupStep::Renew, batch, connection.server.admission()).await?;
    let read = |reply| reply::renewed_one(&reply, connection.state());
    replies.into_iter().map(|reply| reply.map(read).transpose()).collect()
}

/// Whether `lock` may be able to join the holder that a `SET` has found. Only a script can tell.
pub(crate) fn may_have_room(holder: &str, lock: &Lock) -> bool {
    holder != &*lock.owner && !(is_owner(holder) && LockKind::of(holder).is_exclusive())
}

async fn send_batch(
    connection: &Connection,
    step: GroupStep,
    holds: &[Renewal],
    admission: Admission,
) -> StoreResult<Vec<Option<Value>>> {
    let request =
        |holds: &[Renewal], declared| Request::in_groups(step, holds, admission, declared);
    scripted::send(connection, holds, |hold| &hold.lock, step.role(), request).await
}
