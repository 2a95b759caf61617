//! One request of a caller for a free lock, sent to the store directly.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::claim::{Claim, Sent};
use super::refusal::Refusal;
use crate::backend::{Acquired, Channel, Issued, Lock, StoreError, StoreErrorKind, StoreResult};
use crate::protocol::hold::Granted;
use crate::protocol::releases::ReleaseProgress;
use crate::state::{ClientState, LockTable};
use crate::util::clock::Timestamp;
use crate::util::instance;

/// A request for a free lock.
pub(super) struct DirectTry<'a> {
    pub(super) client: &'a Arc<ClientState>,
    pub(super) channel: &'a Arc<dyn Channel>,
    pub(super) lock: &'a Lock,
    pub(super) lease: Duration,
    /// Whether to draw a token in the same step.
    pub(super) fencing: bool,
    /// Whether the caller becomes a waiter, with the same owner, if it does not get the lock.
    pub(super) may_wait: bool,
    /// When the request is sent, or a little earlier: the lease is counted from here.
    pub(super) sent_at: Timestamp,
    /// When the caller's `wait` ends, if it has one.
    pub(super) until: Option<Timestamp>,
}

/// The outcome of a direct try.
pub(super) enum Found {
    Granted(Claim),
    /// The lock is held. Contains the owner, if known.
    Held(Option<Arc<str>>),
    /// No answer. The request may still take effect.
    Silence(StoreError),
}

/// The store's answer: the lock was free, with the fencing token if one was drawn, or held.
enum Answer {
    Granted(Option<u64>),
    HeldBy(Option<Arc<str>>),
}

impl Found {
    /// Classifies an error: `Silence` if a retry may help, otherwise a refusal.
    pub(super) fn of_error(error: StoreError) -> Result<Self, Refusal> {
        match error.kind {
            StoreErrorKind::Unavailable => Ok(Self::Silence(error)),
            StoreErrorKind::Foreign | StoreErrorKind::Refused => Err(error.into()),
        }
    }
}

impl DirectTry<'_> {
    /// Sends the request. If the lock is held by a call of this process whose release is under way,
    /// waits for that and asks once more.
    ///
    /// # Errors
    ///
    /// The store refused, the key holds a value that is not a lock, or `wait` ran out.
    pub(super) async fn send(&self) -> Result<Found, Refusal> {
        let Self { client, channel, lock, lease, fencing, may_wait, mut sent_at, .. } = *self;
        let mut sent = Sent::new(client, lock, channel, lease);
        let mut answer = self.ask().await;
        if let Ok(Answer::HeldBy(Some(owner))) = &answer
            && client.instance.made(owner)
            && client.table().releases.progress(owner, sent_at) != ReleaseProgress::None
        {
            let again = Box::pin(async {
                let is_over = |table: &LockTable| {
                    table.releases.progress(owner, sent_at) != ReleaseProgress::UnderWay
                };
                client.wait_until(&client.release_answered, is_over).await;
                (client.now(), self.ask().await)
            });
            let left = self.until.map_or(Duration::MAX, |until| until.since(client.now()));
            (sent_at, answer) = timeout(left, again).await.map_err(|_| Refusal::TimedOut)?;
        }
        match answer {
            Ok(Answer::Granted(token)) => {
                let granted = Granted::new(sent_at, lease);
                Ok(Found::Granted(Claim::of_try(sent, granted, token)))
            }
            // The request was sent twice, and the first one was granted: the lock is ours, for an
            // unknown time.
            Ok(Answer::HeldBy(Some(owner))) if owner == lock.owner => {
                let granted = Granted::new(Timestamp::ZERO, lease);
                Ok(Found::Granted(Claim::of_try(sent, granted, None)))
            }
            Ok(Answer::HeldBy(owner)) => {
                sent.settled = true;
                if !may_wait && owner.as_ref().is_some_and(|owner| !instance::is_owner(owner)) {
                    return self.look_at_holder(owner).await;
                }
                Ok(Found::Held(owner))
            }
            Err(error) => {
                sent.settled = match error.kind {
                    // A waiter reuses this owner, so no release may be sent for it.
                    StoreErrorKind::Unavailable => may_wait,
                    // A store that refused has done nothing. But with `fencing` the lock may have
                    // been taken before the token was refused.
                    StoreErrorKind::Foreign | StoreErrorKind::Refused => !fencing,
                };
                Found::of_error(error)
            }
        }
    }

    /// Takes the lock if it is free. With `fencing` draws the token in the same step.
    async fn ask(&self) -> StoreResult<Answer> {
        if self.fencing {
            return Ok(match self.channel.issue_token(self.lock, Some(self.lease)).await? {
                Issued::Gone => Answer::HeldBy(None),
                Issued::HeldBy(owner) => Answer::HeldBy(Some(owner)),
                Issued::Token(token) => Answer::Granted(Some(token)),
            });
        }
        Ok(match self.channel.acquire(self.lock, self.lease).await? {
            Acquired::Granted => Answer::Granted(None),
            Acquired::HeldBy(owner) => Answer::HeldBy(Some(owner)),
        })
    }

    /// Inspects a lock whose value, `named`, is not an owner string: it has several holders, or
    /// belongs to another program. Fails if the key holds a string without a TTL, which is not a
    /// lock. Waiters skip this, since `contend` tells them the same.
    async fn look_at_holder(&self, named: Option<Arc<str>>) -> Result<Found, Refusal> {
        match self.channel.inspect(&self.lock.key).await {
            Err(error) if error.kind == StoreErrorKind::Foreign => Err(error.into()),
            Ok(Some(holder)) => Ok(Found::Held(Some(holder.owner))),
            // It is known already that the lock is held.
            Ok(None) | Err(_) => Ok(Found::Held(named)),
        }
    }
}
