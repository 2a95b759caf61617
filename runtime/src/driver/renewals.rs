//! Sends renewals: one command for many holds, and one command after the other.
//!
//! Very many renewals may be due together. Sending them all at once would keep Redis from serving
//! its other clients. Also, if client and server share a processor, the client would interrupt each
//! command to read the previous reply.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

use super::channel::DriverChannel;
use super::core::Core;
use super::watchdog::{Batch, HoldId};
use crate::backend::{Renewal, Renewed, StoreError, StoreErrorKind, StoreResult};
use crate::observe::telemetry;
use crate::protocol::hold::End;
use crate::util::clock::Timestamp;
use crate::util::join::all;
use crate::util::task::Work;

/// Renews the holds that `next` returns, one command at a time, until none is left.
///
/// If a command gets no reply within `PATIENCE`, the next one is sent anyway: the network may be
/// slow or the connection dead, and the next hold's lease may be much shorter.
pub(super) async fn renew(
    core: Arc<Core>,
    channel: Arc<DriverChannel>,
    next: impl Fn() -> Vec<HoldId>,
) {
    let mut unanswered = JoinSet::new();
    loop {
        let due = next();
        if due.is_empty() {
            break;
        }
        let batch = core.edit().watchdog.batch(due, core.now());
        if batch.ids.is_empty() {
            continue;
        }
        let (core, channel) = (Arc::clone(&core), Arc::clone(&channel));
        let mut request: Work = Box::pin(send(core, channel, batch));
        if timeout(PATIENCE, &mut request).await.is_err() {
            unanswered.spawn(request);
        }
        while let Some(ended) = unanswered.try_join_next() {
            propagate_panic(ended);
        }
    }
    while let Some(ended) = unanswered.join_next().await {
        propagate_panic(ended);
    }
}

/// Resumes a task's panic, so that the driver notices it.
fn propagate_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && let Ok(panic) = error.try_into_panic()
    {
        resume_unwind(panic);
    }
}

/// Sends a batch and records the replies.
async fn send(core: Arc<Core>, channel: Arc<DriverChannel>, batch: Batch) {
    let core = &core;
    let opened = timeout(batch.patience(core.now()), channel.get(core)).await;
    let channel = match opened.unwrap_or_else(|_| Err(late())) {
        Ok(channel) => channel,
        Err(error) => return renewed(core, &batch, &Err(error), core.now()),
    };
    // One request per shard, so that a slow shard does not delay the others.
    let mut requests = Vec::new();
    for part in batch.split(|key| channel.shard(key)) {
        let channel = &channel;
        requests.push(Box::pin(async move {
            let sent_at = core.now();
            let request = timeout(part.patience(sent_at), channel.renew(&part.renewals));
            let outcome = request.await.unwrap_or_else(|_| {
                // There is no time to find out whether the store is slow or the connection dead.
                if let Some(renewal) = part.renewals.first() {
                    channel.retire(&renewal.lock.key);
                }
                Err(late())
            });
            renewed(core, &part, &outcome, sent_at);
        }));
    }
    all(requests).await;
}

/// Records the outcome of renewals sent at `sent_at`, and logs failures and lost holds.
fn renewed(
    core: &Arc<Core>,
    batch: &Batch,
    outcome: &StoreResult<Vec<Renewed>>,
    sent_at: Timestamp,
) {
    match outcome {
        Ok(replies) => {
            let mut left = 0;
            for reply in replies {
                left += usize::from(*reply == Renewed::Unanswered);
            }
            if left > 0 {
                let text = "a part of the store did not answer";
                let error = StoreError::new(StoreErrorKind::Unavailable, text);
                telemetry::renewal_failed(left, &error);
            }
        }
        Err(error) => telemetry::renewal_failed(batch.ids.len(), error),
    }
    let now = core.now();
    let mut ended = Vec::new();
    core.change(|state| {
        for (index, id) in batch.ids.iter().enumerate() {
            // There is one answer for each renewal, in order.
            let reply = match outcome {
                Ok(replies) => Ok(replies[index]),
                Err(_) => Err(()),
            };
            let Renewal { lock, lease, .. } = &batch.renewals[index];
            if state.watchdog.renewed(*id, reply, (sent_at, *lease), now) {
                state.waiters.hold_ended(lock);
                ended.push(lock);
            }
        }
    });
    for lock in ended {
        core.recent.lost(lock, End::Taken);
        telemetry::ended(lock, End::Taken);
    }
}

fn late() -> StoreError {
    let text = "the store did not answer a renewal in time";
    StoreError::new(StoreErrorKind::Unavailable, text)
}

/// A script over 100 keys occupied Redis for up to 1.2 ms where 100 000 locks were held.
pub(super) const LARGEST_BATCH: usize = 50;

/// How long the next command waits for the answer to the last one: longer than a command takes on
/// the same machine or in the same rack.
const PATIENCE: Duration = Duration::from_millis(2);
