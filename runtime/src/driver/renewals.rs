//! Sends renewals: one command for many holds, and one command after the other.
//!
//! Very many renewals may be due together. Sending them all at once would keep Redis from serving
//! its other clients. Also, if client and server share a processor, the client would interrupt each
//! command to read the previous reply.
//!
//! Renewals go on the driver's own channel. One that has failed there is repeated on the channels of
//! the callers too: the store may take no more connections, or only the driver's may be broken.

use std::panic::resume_unwind;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

use super::channel::DriverChannel;
use super::core::Core;
use super::watchdog::{Batch, HoldId, RenewalFailure};
use crate::backend::{Channel, Renewal, Renewed, StoreError, StoreErrorKind};
use crate::observe::telemetry;
use crate::protocol::hold::End;
use crate::util::clock::Timestamp;
use crate::util::join::{self, all};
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

/// One reply for each renewal of a batch, in order, unless none was answered.
type Outcome = Result<Vec<Renewed>, RenewalFailure>;

/// Sends a batch and records the replies.
async fn send(core: Arc<Core>, own: Arc<DriverChannel>, batch: Batch) {
    let (core, own) = (&core, &own);
    let borrowed = if batch.is_retry { core.callers.channels(&*core.backend) } else { Vec::new() };
    let channel = match borrowed.first() {
        Some(channel) => Arc::clone(channel),
        None => match open(core, own, &batch).await {
            Ok(channel) => channel,
            Err(failure) => return renewed(core, &batch, &Err(failure), core.now()),
        },
    };
    // One request per shard, so that a slow shard does not delay the others.
    let mut requests = Vec::new();
    for mut part in batch.split(|key| channel.shard(key)) {
        let (channel, borrowed) = (&channel, &borrowed);
        requests.push(Box::pin(async move {
            let sent_at = core.now();
            let outcome = if borrowed.is_empty() {
                ask_own(core, &**channel, &part).await
            } else {
                ask_all(core, own, borrowed, &mut part).await
            };
            renewed(core, &part, &outcome, sent_at);
        }));
    }
    all(requests).await;
}

/// Asks on the driver's channel and on the `borrowed` ones at once: there is no time to try them in
/// turn, and nobody knows which runtime is being polled. The first reply for each hold counts.
async fn ask_all(
    core: &Arc<Core>,
    own: &Arc<DriverChannel>,
    borrowed: &[Arc<dyn Channel>],
    batch: &mut Batch,
) -> Outcome {
    // The other copies may take effect at any later time, when they must not shorten a lease.
    for renewal in &mut batch.renewals {
        renewal.shortens = false;
    }
    let batch = &*batch;
    let mut requests: Vec<Pin<Box<dyn Future<Output = Outcome> + Send + '_>>> = Vec::new();
    requests.push(Box::pin(async { ask_own(core, &*open(core, own, batch).await?, batch).await }));
    for channel in borrowed {
        requests.push(Box::pin(ask(core, &**channel, batch)));
    }
    let mut outcome: Outcome = Err(late("the store did not answer a renewal in time"));
    while let Some(answer) = join::next(&mut requests).await {
        match (&mut outcome, answer) {
            (Ok(replies), Ok(more)) => {
                for (reply, other) in replies.iter_mut().zip(more) {
                    if *reply == Renewed::Unanswered {
                        *reply = other;
                    }
                }
            }
            (Ok(_), Err(_)) | (Err(_), Err(RenewalFailure { is_timeout: true, .. })) => {}
            (Err(_), answer) => outcome = answer,
        }
        if outcome.as_ref().is_ok_and(|replies| !replies.contains(&Renewed::Unanswered)) {
            break;
        }
    }
    outcome
}

/// The driver's channel, if it can be opened while there is time for `batch`.
async fn open(
    core: &Arc<Core>,
    own: &Arc<DriverChannel>,
    batch: &Batch,
) -> Result<Arc<dyn Channel>, RenewalFailure> {
    match timeout(batch.patience(core.now()), own.get(core)).await {
        Ok(opened) => opened.map_err(failed),
        Err(_) => Err(late("the connection for renewals was not opened in time")),
    }
}

/// Asks on the driver's channel, and retires it if it does not answer.
async fn ask_own(core: &Core, channel: &dyn Channel, batch: &Batch) -> Outcome {
    let outcome = ask(core, channel, batch).await;
    // There is no time to find out whether the store is slow or the connection dead.
    if outcome.as_ref().is_err_and(|failure| failure.is_timeout)
        && let Some(renewal) = batch.renewals.first()
    {
        channel.retire(&renewal.lock.key);
    }
    outcome
}

async fn ask(core: &Core, channel: &dyn Channel, batch: &Batch) -> Outcome {
    match timeout(batch.patience(core.now()), channel.renew(&batch.renewals)).await {
        Ok(replies) => replies.map_err(failed),
        Err(_) => Err(late("the store did not answer a renewal in time")),
    }
}

/// Records the outcome of renewals sent at `sent_at`, and logs failures and lost holds.
fn renewed(core: &Arc<Core>, batch: &Batch, outcome: &Outcome, sent_at: Timestamp) {
    let partial;
    let (replies, failure) = match outcome {
        Ok(replies) => {
            let text = "a part of the store did not answer";
            partial = failed(StoreError::new(StoreErrorKind::Unavailable, text));
            (&replies[..], &partial)
        }
        Err(failure) => (&[][..], failure),
    };
    let reply_to = |index: usize| match replies.get(index) {
        Some(Renewed::Unanswered) | None => Err(failure),
        Some(reply) => Ok(*reply),
    };
    let unanswered = (0..batch.ids.len()).filter(|index| reply_to(*index).is_err()).count();
    if unanswered > 0 {
        telemetry::renewal_failed(unanswered, &failure.error);
    }
    let now = core.now();
    let mut ended = Vec::new();
    core.change(|state| {
        for (index, id) in batch.ids.iter().enumerate() {
            let Renewal { lock, lease, .. } = &batch.renewals[index];
            if state.watchdog.renewed(*id, reply_to(index), (sent_at, *lease), now) {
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

fn failed(error: StoreError) -> RenewalFailure {
    RenewalFailure { error, is_timeout: false }
}

fn late(text: &str) -> RenewalFailure {
    RenewalFailure { error: StoreError::new(StoreErrorKind::Unavailable, text), is_timeout: true }
}

/// A script over 100 keys occupied Redis for up to 1.2 ms where 100 000 locks were held.
pub(super) const LARGEST_BATCH: usize = 50;

/// How long the next command waits for the answer to the last one: longer than a command takes on
/// the same machine or in the same rack.
const PATIENCE: Duration = Duration::from_millis(2);
