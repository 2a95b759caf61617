//! Guards for a lock that a caller may have in the store before its hold begins.
//!
//! A guard exists before the lock can be granted, and releases it in the background when dropped.
//! So no requested lock is forgotten.

use std::sync::Arc;
use std::time::Duration;

use super::Hold;
use super::refusal::Refusal;
use crate::backend::{Channel, Lock, Renewal};
use crate::observe::name::Name;
use crate::options::Settings;
use crate::protocol::hold::Granted;
use crate::protocol::releases::{Release, SettledBy};
use crate::state::{ClientState, LockTable, release};
use crate::util::clock::Timestamp;

/// An acquire that was sent. If it is dropped before it is settled, the lock that it may have taken
/// is released.
pub(crate) struct Sent<'a> {
    client: &'a Arc<ClientState>,
    lock: &'a Lock,
    channel: &'a Arc<dyn Channel>,
    lease: Duration,
    /// Whether there is nothing to release.
    pub(crate) settled: bool,
}

impl<'a> Sent<'a> {
    pub(crate) fn new(
        client: &'a Arc<ClientState>,
        lock: &'a Lock,
        channel: &'a Arc<dyn Channel>,
        lease: Duration,
    ) -> Self {
        Self { client, lock, channel, lease, settled: false }
    }
}

impl Drop for Sent<'_> {
    fn drop(&mut self) {
        if !self.settled {
            let settled_by = SettledBy::AnswerOn(Arc::clone(self.channel));
            // The acquire may be taking effect right now.
            let until = self.client.now() + self.lease;
            release::in_background(self.client, Release::new(self.lock.clone(), settled_by, until));
        }
    }
}

/// A lock that is ours and whose hold has not begun. Its drop releases it.
#[derive(Debug)]
pub(crate) struct Claim {
    client: Arc<ClientState>,
    lock: Lock,
    granted: Granted,
    token: Option<u64>,
    stage: Stage,
}

/// How the key's local queue has recorded a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// As a direct try that is still in progress.
    Trying,
    /// As a lock that this process has.
    Known,
    /// The hold has taken over the lock, so the claim has nothing to clean up.
    Taken,
}

impl Stage {
    /// Tells the local queue, once, that this process has the lock.
    fn note_grant(&mut self, lock: &Lock, table: &mut LockTable, now: Timestamp) {
        if *self == Self::Trying {
            table.waiters.try_granted(lock, now);
            *self = Self::Known;
        }
    }
}

impl Claim {
    /// The claim of a direct try that was granted.
    pub(crate) fn of_try(mut sent: Sent<'_>, granted: Granted, token: Option<u64>) -> Self {
        sent.settled = true;
        let (client, lock) = (Arc::clone(sent.client), sent.lock.clone());
        Self { client, lock, granted, token, stage: Stage::Trying }
    }

    /// The claim of a waiter that was offered the lock.
    pub(crate) fn of_queue(client: &Arc<ClientState>, lock: Lock, granted: Granted) -> Self {
        Self { client: Arc::clone(client), lock, granted, token: None, stage: Stage::Known }
    }

    /// Prepares the hold: draws the fencing token if one is wanted, and renews the lock if less
    /// than half of the lease is left.
    pub(crate) async fn confirm(&mut self, settings: &Settings) -> Result<(), Refusal> {
        self.client.update(|table| self.stage.note_grant(&self.lock, table, self.client.now()));
        if settings.fencing && self.token.is_none() {
            self.token =
                Some(self.client.issue_token(&self.lock).await?.ok_or(Refusal::GrantGone)?);
        }
        // Last, since nothing may be awaited between this and the first poll of the body.
        if !self.granted.is_fresh(settings.first_lease(), self.client.now()) {
            self.renew(settings.first_lease()).await?;
            if !self.granted.is_fresh(settings.first_lease(), self.client.now()) {
                return Err(Refusal::TooSlow { lease: settings.first_lease() });
            }
        }
        Ok(())
    }

    /// Whether the hold can begin at `now` without [`confirm`](Self::confirm).
    pub(crate) fn is_settled(&self, settings: &Settings, now: Timestamp) -> bool {
        self.token.is_some() == settings.fencing
            && self.granted.is_fresh(settings.first_lease(), now)
    }

    /// Begins the hold of a lock that is called `name`, at `now`.
    pub(crate) fn begin(
        mut self,
        settings: &Settings,
        name: &Name,
        now: Timestamp,
    ) -> Result<Arc<Hold>, Refusal> {
        // One change updates both the queue and the watchdog, which makes the common path cheaper.
        let hold = self.client.update(|table| {
            if table.is_shut_down() {
                return Err(Refusal::ShutDown);
            }
            self.stage.note_grant(&self.lock, table, now);
            self.stage = Stage::Taken;
            let grant = (self.granted, self.token);
            Ok(Hold::begin(&self.client, table, self.lock.clone(), grant, (settings, name, now)))
        })?;
        Ok(Arc::new(hold))
    }

    async fn renew(&mut self, lease: Duration) -> Result<(), Refusal> {
        let channel = self.client.channel().await?;
        let sent_at = self.client.now();
        let renewal = Renewal::new(self.lock.clone(), lease);
        match channel.renew(&[renewal]).await?.first() {
            Some(renewed) if renewed.is_renewed() => {
                self.granted = self.granted.renewed(sent_at, lease);
                Ok(())
            }
            _ => Err(Refusal::GrantGone),
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.stage != Stage::Taken {
            let lock = self.lock.clone();
            release::in_background(
                &self.client,
                Release::of_grant(lock, self.granted, self.client.now()),
            );
            self.client.update(|table| match self.stage {
                Stage::Trying => table.waiters.try_failed(&self.lock.key),
                Stage::Known | Stage::Taken => table.waiters.hold_ended(&self.lock),
            });
        }
    }
}
