//! The jobs that send the driver's requests: contends, confirmations, renewals and releases.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::channel::DriverChannel;
use super::core::Core;
use super::renewals::{LARGEST_BATCH, renew};
use super::turn::DriverTurn;
use super::watchdog::HoldId;
use super::window::Window;
use crate::backend::{
    AdminChannel, BoxFuture, Channel, Contended, Lock, Released, Renewal, StoreError,
    StoreErrorKind, StoreResult, contender_of,
};
use crate::protocol::contender::Pace;
use crate::protocol::hold::Granted;
use crate::protocol::releases::{DueRelease, ReleaseId};
use crate::protocol::waiters::Command;
use crate::util::backoff::Chance;
use crate::util::clock::Timestamp;
use crate::util::instance::is_owner;

/// State shared by the jobs of one driver.
#[derive(Debug)]
pub(super) struct Shared {
    channel: Arc<DriverChannel>,
    contends: Window<(Lock, Duration)>,
    renewals: Window<HoldId>,
}

impl Shared {
    pub(super) fn new() -> Self {
        Self {
            channel: Arc::default(),
            contends: Window::new(|_| CONTENDS_AT_ONCE),
            // Jobs grow with the backlog, so that no renewal waits for more than a few replies.
            renewals: Window::new(|waiting| 1 + waiting / (2 * LARGEST_BATCH)),
        }
    }
}

/// Builds the futures that carry out a `turn`.
pub(super) fn jobs(core: &Arc<Core>, shared: &Arc<Shared>, turn: DriverTurn) -> Vec<BoxFuture<()>> {
    let mut jobs: Vec<BoxFuture<()>> = Vec::new();
    let both = || (Arc::clone(core), Arc::clone(shared));
    // Until a channel is open the shards are unknown, so all keys count as shard 0.
    let channel = shared.channel.get_open();
    let shard_of = |key: &str| channel.as_ref().map_or(0, |channel| channel.shard(key));
    for (hold, key) in turn.renewals {
        let shard = shard_of(&key);
        if shared.renewals.add(shard, hold) {
            let (core, shared) = both();
            let channel = Arc::clone(&shared.channel);
            let next = move || shared.renewals.next(shard, LARGEST_BATCH);
            jobs.push(Box::pin(renew(core, channel, next)));
        }
    }
    for command in turn.commands {
        let (core, shared) = both();
        match command {
            Command::Contend { lock, lease } => {
                let shard = shard_of(&lock.key);
                if shared.contends.add(shard, (lock, lease)) {
                    jobs.push(Box::pin(contend(core, shared, shard)));
                }
            }
            Command::Confirm { lock, lease, companions } => {
                let renewal = Renewal::new(lock, lease);
                jobs.push(Box::pin(confirm(core, shared, renewal, companions)));
            }
            Command::GiveUp { .. } => unreachable!("the turn has made a release of it"),
        }
    }
    for call in &turn.roll_calls {
        let lines = core.answer(&call.question);
        let admin = channel.clone().and_then(Channel::into_admin).filter(|_| !lines.is_empty());
        if let Some(roll_call) = admin.as_deref().and_then(AdminChannel::roll_call) {
            let answering = roll_call.answer(&call.id, &lines);
            // If this fails, the viewer asks again.
            jobs.push(Box::pin(async { drop(answering.await) }));
        }
    }
    if turn.connect {
        let (core, shared) = both();
        jobs.push(Box::pin(async move {
            let opened = shared.channel.get(&core).await;
            core.edit().note_connection(opened.is_ok(), core.now());
            core.connection_tried.notify_waiters();
        }));
    }
    for DueRelease { id, lock, stays_until, channel } in turn.releases {
        let release = SendRelease { core: Arc::clone(core), id, lock, stays_until };
        jobs.push(match channel {
            Some(channel) => Box::pin(release.on_callers_channel(channel)),
            None => Box::pin(release.on_drivers_channel(Arc::clone(&shared.channel))),
        });
    }
    jobs
}

/// Sends the queued `contend` requests of `shard`, one at a time, until none is left.
async fn contend(core: Arc<Core>, shared: Arc<Shared>, shard: usize) {
    // Once connecting has failed, the remaining requests get the same error without another
    // attempt.
    let mut unreachable = None;
    while let Some((lock, lease)) = shared.contends.next(shard, 1).pop() {
        if core.edit().waiters.withdraw(&lock) {
            continue;
        }
        let mut sent_at = core.now();
        let channel = match unreachable.clone() {
            Some(error) => Err(error),
            None => shared.channel.get(&core).await,
        };
        let reply = match channel {
            Ok(channel) => {
                sent_at = core.now();
                let reply = channel.contend(&lock, lease, Pace::KEEP_PLACE).await;
                if core.capabilities.has_queue {
                    reply.map(poll_if_holder_is_foreign)
                } else {
                    reply
                }
            }
            Err(error) => Err(unreachable.insert(error).clone()),
        };
        core.edit().waiters.contended(&lock, reply, Granted::new(sent_at, lease));
    }
}

/// Turns `Queued` into `Held` if another library holds the lock. Such a holder ignores the queue
/// and does not announce its release, so the contender must poll.
fn poll_if_holder_is_foreign(contended: Contended) -> Contended {
    match contended {
        Contended::Queued { holder, remaining, .. } if !is_owner(contender_of(&holder)) => {
            Contended::Held { holder, remaining }
        }
        contended => contended,
    }
}

/// Confirms a claim by a renewal, and gets places for as many `companions` as there is room for.
async fn confirm(core: Arc<Core>, shared: Arc<Shared>, claim: Renewal, companions: Vec<Renewal>) {
    let channel = shared.channel.get(&core).await;
    let granted = Granted::new(core.now(), claim.lease);
    let reply = match channel {
        Ok(channel) if companions.is_empty() => {
            // There is one answer for each renewal.
            channel.renew(std::slice::from_ref(&claim)).await.map(|replies| (replies[0], 0))
        }
        Ok(channel) => channel.bring_along(&claim, &companions).await,
        // Nothing was sent, so no companion has a place.
        Err(error) => {
            return core.edit().waiters.confirmed(&claim.lock, Vec::new(), Err(error), granted);
        }
    };
    core.edit().waiters.confirmed(&claim.lock, companions, reply, granted);
}

/// The job that sends one background release.
struct SendRelease {
    core: Arc<Core>,
    id: ReleaseId,
    lock: Lock,
    stays_until: Timestamp,
}

impl SendRelease {
    async fn on_drivers_channel(self, channel: Arc<DriverChannel>) {
        let core = &self.core;
        let mut request: Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(async {
            let channel = channel.get(core).await?;
            let left = self.stays_until.since(core.now());
            core.request_release(&channel, &self.lock, left).await
        });
        let reply = match timeout(ANSWERED_WITHIN, &mut request).await {
            Ok(reply) => reply,
            Err(_) => {
                // This connection alone may be dead. Stop postponing releases until it answers.
                core.edit().note_connection(false, core.now());
                request.await
            }
        };
        // The connection may have ended right after its answer.
        let is_open = reply.is_ok() && channel.get_open().is_some();
        core.edit().note_connection(is_open, core.now());
        self.answered(&reply);
    }

    /// Sends on a caller's channel, where the reply proves that earlier requests have taken effect.
    async fn on_callers_channel(self, channel: Arc<dyn Channel>) {
        // Not batched: a batch is sent only when the caller's runtime is polled.
        let left = self.stays_until.since(self.core.now());
        let mut request = self.core.request_release_in_order(&channel, &self.lock, left);
        if let Ok(reply) = timeout(ANSWERED_WITHIN, &mut request).await {
            return self.answered(&reply);
        }
        // The channel of a runtime that is not polled never answers. Retry on the driver's channel.
        let text = "the channel is blocked";
        self.answered(&Err(StoreError::new(StoreErrorKind::Unavailable, text)));
        // If the channel is only slow, its answer still settles the release for good.
        let reply = timeout(channel.answers_within(), &mut request).await;
        if let Ok(reply @ Ok(_)) = reply {
            self.core.edit().releases.settle(self.id, self.core.now());
            self.core.note_release(&self.lock, &reply);
        }
    }

    fn answered(&self, reply: &StoreResult<Released>) {
        let now = self.core.now();
        let valid_until = self.core.change(|state| {
            let valid_until = state.releases.take_valid_until(self.id);
            state.releases.answered(self.id, reply, now, Chance::roll());
            valid_until
        });
        self.core.note_background_release(&self.lock, valid_until, reply);
        self.core.release_answered.notify_waiters();
    }
}

/// How long the driver waits for the reply to a release before it stops relying on the channel.
const ANSWERED_WITHIN: Duration = Duration::from_millis(100);

/// The most contends in flight per shard, enough to fill a round trip on a typical network. Each
/// takes a few kilobytes until its reply, and the allocator then keeps that memory.
const CONTENDS_AT_ONCE: usize = 64;
