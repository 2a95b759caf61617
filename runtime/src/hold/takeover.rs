//! Replacing the owner of a lock by one of this client.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::claim::Claim;
use super::refusal;
use crate::backend::{
    AdminChannel, Lock, Released, Replaced, StoreError, StoreErrorKind, StoreResult,
};
use crate::driver::Core;
use crate::error::LockError;
use crate::protocol::hold::Granted;
use crate::protocol::releases::{Release, SettledBy};
use crate::util::backoff::{Chance, pause};
use crate::util::clock::Timestamp;

/// A lock whose owner is one of ours instead of another. Its drop releases the lock in the background.
#[derive(Debug)]
pub(crate) struct Takeover {
    core: Arc<Core>,
    lock: Lock,
    granted: Granted,
    /// How long the former owner would have had the lock. `Duration::MAX` if that is not known.
    pub(crate) former_remaining: Duration,
    is_settled: bool,
}

/// Why an owner was not replaced.
#[derive(Debug)]
pub(crate) enum NotReplaced {
    /// The store did not answer, or refused.
    Failed(LockError),
    /// The owner does not hold the lock any more. With the one that does, if there is one.
    NotHeld(Option<Arc<str>>),
}

impl Takeover {
    /// Makes the hold of `former`, or of whoever has the lock, that of `lock.owner`, which is new. Asks again as long
    /// as there is no answer, until `until`: the new owner finds itself if an earlier request was executed.
    ///
    /// Awaits: the channel, the answer, pauses. If it is dropped at any of them, or there is no answer, what the new
    /// owner may have is released in the background.
    pub(crate) async fn begin(
        core: &Arc<Core>,
        former: Option<&Arc<str>>,
        lock: Lock,
        lease: Duration,
        until: Timestamp,
    ) -> Result<Self, NotReplaced> {
        if let Some(reason) = core.lacks_admin() {
            return Err(NotReplaced::Failed(LockError::config(reason).with_key(&lock.key)));
        }
        let granted = Granted::new(core.now(), lease);
        let mut takeover = Self {
            core: Arc::clone(core),
            lock,
            granted,
            former_remaining: Duration::MAX,
            // Nothing is sent yet.
            is_settled: true,
        };
        let mut failures = 0;
        loop {
            match takeover.try_once(former).await {
                Ok(Replaced::Done { remaining }) => {
                    takeover.former_remaining = remaining;
                    return Ok(takeover);
                }
                Ok(Replaced::Gone) => return Err(takeover.found(None)),
                Ok(Replaced::HeldBy(owner)) => return Err(takeover.found(Some(owner))),
                Err(error) if error.kind == StoreErrorKind::Unavailable && core.now() < until => {
                    sleep(pause(failures, FIRST_PAUSE, LONGEST_PAUSE, Chance::roll())).await;
                    failures += 1;
                }
                Err(error) => {
                    if error.kind != StoreErrorKind::Unavailable {
                        // What is refused was not executed.
                        takeover.settle();
                    }
                    let error = refusal::store(error).with_key(&takeover.lock.key);
                    return Err(NotReplaced::Failed(error));
                }
            }
        }
    }

    async fn try_once(&mut self, former: Option<&Arc<str>>) -> StoreResult<Replaced> {
        let admin = admin(&self.core).await?;
        let (sent_at, lease) = (self.core.now(), self.granted.lease());
        // An earlier request that got no answer may still be executed.
        let uncertain_until = if self.is_settled { Timestamp::ZERO } else { sent_at + lease };
        self.granted = Granted::new(sent_at, lease);
        self.granted.uncertain_until = uncertain_until;
        self.is_settled = false;
        admin.replace(former, &self.lock, lease).await
    }

    fn found(&mut self, owner: Option<Arc<str>>) -> NotReplaced {
        self.settle();
        NotReplaced::NotHeld(owner)
    }

    /// The last request took nothing. An earlier one may still do so.
    fn settle(&mut self) {
        self.is_settled = self.granted.is_certain(self.core.now());
    }

    /// Leaves the lock to its new owner, of whom nobody in this process knows from now on.
    ///
    /// Awaits: an answer that is not needed.
    pub(crate) async fn leave(mut self) {
        if let Ok(channel) = self.core.channel().await {
            // Those who wait expect the end of the former lease. If this fails, they look then.
            drop(channel.wake(&self.lock.key, self.core.tuning().claim).await);
        }
        self.is_settled = true;
    }

    /// The lock as one that this process has, and whose hold has not begun.
    pub(crate) fn into_claim(mut self) -> Claim {
        self.is_settled = true;
        self.core.edit().waiters.taken_over(&self.lock);
        Claim::of_queue(&self.core, self.lock.clone(), self.granted)
    }

    /// Tells this client and all others, so that whoever had the lock learns of it before its next renewal.
    pub(crate) async fn announce(&self) {
        // It may have no connection yet on which it would hear.
        self.core.verify(&self.lock.key);
        if let Ok(admin) = admin(&self.core).await {
            // Only a hint: without it they learn of it later.
            drop(admin.announce(&self.lock.key).await);
        }
    }

    /// Releases the lock, and waits for the answer. If there is none, the release is repeated in the background.
    pub(crate) async fn release(mut self) -> StoreResult<Released> {
        let channel = self.core.channel().await?;
        let reply = channel.release(&self.lock, self.core.tuning().claim).await;
        self.is_settled = reply.is_ok() && self.granted.is_certain(self.core.now());
        self.core.note_release(&self.lock, &reply);
        reply
    }
}

/// The channel to a store that [lacks nothing](Core::lacks_admin) for this.
async fn admin(core: &Core) -> StoreResult<Arc<dyn AdminChannel>> {
    core.channel().await?.into_admin().ok_or_else(|| {
        let text = "this store does not let anybody change the owner of a lock";
        StoreError::new(StoreErrorKind::Refused, text)
    })
}

impl NotReplaced {
    /// The error, which `lost` makes for a lock that the owner does not hold any more.
    pub(crate) fn or_lost(self, lost: impl FnOnce(Option<Arc<str>>) -> LockError) -> LockError {
        match self {
            Self::Failed(error) => error,
            Self::NotHeld(owner) => lost(owner),
        }
    }
}

impl Drop for Takeover {
    fn drop(&mut self) {
        if self.is_settled {
            return;
        }
        let until = self.core.now() + self.granted.lease();
        let release = Release::new(self.lock.clone(), SettledBy::Finding, until);
        self.core.send_release(release);
    }
}

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
