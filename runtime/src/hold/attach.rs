//! Taking over a detached lock, so that a failure leaves it detached.
//!
//! Each request names a new owner. If no hold begins under that owner, the lock goes back to the
//! detached one. So the request that gives it back can arrive at any time, and never meets a holder.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::sleep;

use super::refusal::Refusal;
use super::takeover::{admin, pause_after};
use super::{Grant, Hold};
use crate::backend::{Holder, Lock, Replaced, StoreErrorKind, StoreResult};
use crate::observe::name::Name;
use crate::options::Settings;
use crate::protocol::hold::Granted;
use crate::state::ClientState;
use crate::util::clock::Timestamp;

/// One call of `attach`.
pub(crate) struct Attach<'a> {
    pub(crate) client: &'a Arc<ClientState>,
    pub(crate) abandoned: &'a Arc<Abandoned>,
    pub(crate) detached: Lock,
    pub(crate) settings: &'a Settings,
}

/// The outcome of an [`Attach`] that the store has answered.
pub(crate) enum Attached {
    Held(Arc<Hold>),
    /// The lock is not detached any more. Contains the current holder, if any.
    TooLate(Option<Arc<str>>),
}

/// The failed attempts of a client whose locks may not be back yet. Its next `attach` takes the lock
/// from their owners, too.
#[derive(Debug, Default)]
pub(crate) struct Abandoned(Mutex<Vec<Arc<Attempt>>>);

/// One request to replace the detached owner.
#[derive(Debug)]
struct Attempt {
    client: Arc<ClientState>,
    detached: Lock,
    /// When the detached lock would have ended.
    detached_until: Timestamp,
    owner: Arc<str>,
}

/// An attempt that may have taken the lock. Its drop gives the lock back in the background.
struct Unsettled<'a> {
    attempt: Option<Arc<Attempt>>,
    abandoned: &'a Arc<Abandoned>,
    runtime: Handle,
    /// Until then an unanswered request may still take effect.
    uncertain_until: Timestamp,
}

impl Attach<'_> {
    /// Tries until the store answers or `wait` is over.
    pub(crate) async fn run(&self) -> Result<Attached, Refusal> {
        let until = self.client.now() + self.settings.wait();
        let mut failures = 0;
        loop {
            match self.try_once().await {
                Ok(Some(attached)) => return Ok(attached),
                Ok(None) => {}
                Err(Refusal::Store(error))
                    if error.kind == StoreErrorKind::Unavailable && self.client.now() < until =>
                {
                    sleep(pause_after(failures)).await;
                    failures += 1;
                }
                Err(refusal) => return Err(refusal),
            }
        }
    }

    /// `None` if the owner has changed between the look and the request.
    async fn try_once(&self) -> Result<Option<Attached>, Refusal> {
        let Self { client, detached, settings, .. } = self;
        if client.table().is_shut_down() {
            return Err(Refusal::ShutDown);
        }
        let runtime = Handle::try_current().map_err(|_| Refusal::NoRuntime)?;
        // Before the look: an attempt is forgotten once it has given the lock back.
        let mut formers = self.abandoned.owners_for(detached);
        formers.push(Arc::clone(&detached.owner));
        // Only a look tells for how long to give the lock back, should the next reply be lost.
        let holders = holders(client, &detached.key).await?;
        let Some(former) = holders.iter().find(|holder| formers.contains(&holder.owner)) else {
            let holder = holders.into_iter().next().map(|holder| holder.owner);
            return Ok(Some(Attached::TooLate(holder)));
        };

        let (sent_at, lease) = (client.now(), settings.first_lease());
        let attempt = Arc::new(Attempt {
            client: Arc::clone(client),
            detached: detached.clone(),
            detached_until: sent_at + former.remaining,
            owner: client.instance.new_owner_like(&detached.owner),
        });
        let lock = Lock::new(Arc::clone(&detached.key), Arc::clone(&attempt.owner));
        let admin = admin(client).await?;
        let mut unsettled = Unsettled {
            attempt: Some(Arc::clone(&attempt)),
            abandoned: self.abandoned,
            runtime,
            uncertain_until: sent_at + lease,
        };
        // Keep the TTL for now, so that the lock outlasts an outage as the detached one would have.
        let ttl = former.remaining.max(lease);
        let Replaced::Done { .. } = admin.replace(Some(&former.owner), &lock, ttl).await? else {
            unsettled.attempt = None;
            return Ok(None);
        };
        unsettled.uncertain_until = Timestamp::ZERO;

        let hold = self.begin(lock, Granted::new(sent_at, lease)).await;
        // Give it back before returning, since the process may end on this error.
        if hold.is_ok() || attempt.give_back().await.is_ok() {
            unsettled.attempt = None;
        }
        Ok(Some(Attached::Held(hold?)))
    }

    async fn begin(&self, lock: Lock, granted: Granted) -> Result<Arc<Hold>, Refusal> {
        let Self { client, settings, .. } = self;
        let mut token = None;
        if settings.fencing {
            token = Some(client.issue_token(&lock).await?.ok_or(Refusal::GrantGone)?);
        }
        let (grant, now) = (Grant { lock, granted, token }, client.now());
        if !grant.is_ready(settings, now) {
            return Err(Refusal::TooSlow { lease: settings.first_lease() });
        }
        let hold = client.update(|table| {
            if table.is_shut_down() {
                return Err(Refusal::ShutDown);
            }
            table.waiters.attached(&grant.lock);
            Ok(Hold::begin(client, table, grant, settings, &Name::UNNAMED, now))
        })?;
        // This renewal finds the longer TTL, and has it cut to the lease.
        client.verify(&self.detached.key);
        Ok(Arc::new(hold))
    }
}

impl Abandoned {
    fn owners_for(&self, detached: &Lock) -> Vec<Arc<str>> {
        let attempts = self.attempts();
        let ours = attempts.iter().filter(|attempt| attempt.detached == *detached);
        ours.map(|attempt| Arc::clone(&attempt.owner)).collect()
    }

    fn attempts(&self) -> MutexGuard<'_, Vec<Arc<Attempt>>> {
        // Poisoning is harmless: no update leaves the list inconsistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Attempt {
    /// Makes the detached owner the holder again, if this attempt's owner has the lock.
    async fn give_back(&self) -> StoreResult<()> {
        // Look first: on a lock that is detached already, `replace` could extend the TTL.
        let holders = holders(&self.client, &self.detached.key).await?;
        if holders.iter().any(|holder| holder.owner == self.owner) {
            let left = self.detached_until.since(self.client.now()).max(SHORTEST_TTL);
            admin(&self.client).await?.replace(Some(&self.owner), &self.detached, left).await?;
        }
        Ok(())
    }

    /// Repeats `give_back` until it is answered after `uncertain_until`, or the lock has ended.
    async fn keep_giving_back(&self, uncertain_until: Timestamp) {
        for failures in 0.. {
            let now = self.client.now();
            let is_answered = self.give_back().await.is_ok();
            if now >= uncertain_until && (is_answered || now >= self.detached_until) {
                return;
            }
            sleep(pause_after(failures)).await;
        }
    }
}

impl Drop for Unsettled<'_> {
    fn drop(&mut self) {
        let Some(attempt) = self.attempt.take() else { return };
        let (abandoned, uncertain_until) = (Arc::clone(self.abandoned), self.uncertain_until);
        abandoned.attempts().push(Arc::clone(&attempt));
        self.runtime.spawn(async move {
            attempt.keep_giving_back(uncertain_until).await;
            abandoned.attempts().retain(|other| !Arc::ptr_eq(other, &attempt));
        });
    }
}

async fn holders(client: &ClientState, key: &Arc<str>) -> StoreResult<Vec<Holder>> {
    Ok(admin(client).await?.look(key, ALL_HOLDERS).await?.holders)
}

/// More holders than any lock has.
const ALL_HOLDERS: usize = 1_000_000;
const SHORTEST_TTL: Duration = Duration::from_millis(1);
