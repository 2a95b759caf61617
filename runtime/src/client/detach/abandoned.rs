//! Gives a lock back to its detached owner after an `attach` has failed or was dropped.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::sleep;

use crate::backend::{Holder, Lock, StoreResult};
use crate::client::retry::pause_after;
use crate::client::takeover::admin;
use crate::state::ClientState;
use crate::util::clock::Timestamp;
use crate::util::mutex::Mutex;
use crate::util::task;

/// The failed attempts of a client whose locks may not be back yet. Its next `attach` takes the lock
/// from their owners, too.
#[derive(Debug, Default)]
pub(crate) struct Abandoned(Mutex<Vec<Arc<Attempt>>>);

/// One try to replace the detached owner.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) client: Arc<ClientState>,
    pub(super) detached: Lock,
    /// When the detached lock would have ended.
    pub(super) detached_until: Timestamp,
    /// The owner that takes the lock with its TTL, and the one that then gets it for a lease.
    pub(super) owners: [Arc<str>; 2],
}

/// An attempt that may have taken the lock. Its drop gives the lock back in the background.
pub(super) struct Unsettled<'a> {
    pub(super) attempt: Option<Arc<Attempt>>,
    pub(super) abandoned: &'a Arc<Abandoned>,
    pub(super) runtime: Handle,
    /// Until then an unanswered request may still take effect.
    pub(super) uncertain_until: Timestamp,
    pub(super) attaching: Option<Attaching>,
}

/// Keeps `shutdown` waiting, since the end of the process would leave the lock to nobody.
pub(super) struct Attaching(Arc<ClientState>, Arc<str>);

impl Abandoned {
    pub(super) fn of(&self, detached: &Lock) -> Vec<Arc<Attempt>> {
        self.0.lock().iter().filter(|attempt| attempt.detached == *detached).cloned().collect()
    }
}

impl Attempt {
    /// Makes the detached owner the holder again, if an owner of this attempt has the lock.
    pub(super) async fn give_back(&self) -> StoreResult<()> {
        // Look first: on a lock that is detached already, `replace` could extend the TTL.
        let holders = holders(&self.client, &self.detached.key).await?;
        if let Some(ours) = holders.iter().find(|holder| self.owners.contains(&holder.owner)) {
            let left = self.detached_until.since(self.client.now()).max(SHORTEST_TTL);
            admin(&self.client).await?.replace(Some(&ours.owner), &self.detached, left).await?;
            // Waiters may expect the attempt's longer lease. If waking them fails, they ask by themselves.
            let channel = self.client.channel().await?;
            drop(channel.wake(&self.detached.key, self.client.tuning.claim).await);
        }
        Ok(())
    }

    /// Repeats `give_back` until it is answered after `uncertain_until`, or the lock has ended.
    /// A shutdown waits only for the first answer.
    async fn keep_giving_back(&self, uncertain_until: Timestamp, mut attaching: Option<Attaching>) {
        for failures in 0.. {
            let now = self.client.now();
            let is_answered = self.give_back().await.is_ok();
            attaching.take_if(|_| is_answered);
            if now >= uncertain_until && (is_answered || now >= self.detached_until) {
                return;
            }
            sleep(pause_after(failures)).await;
        }
    }
}

impl Attaching {
    /// `None` if the client is shut down.
    pub(super) fn begin(client: &Arc<ClientState>, key: &Arc<str>) -> Option<Self> {
        let has_begun = client.table().attach_begins(key);
        has_begun.then(|| Self(Arc::clone(client), Arc::clone(key)))
    }
}

impl Drop for Attaching {
    fn drop(&mut self) {
        self.0.update(|table| table.attach_ends(&self.1));
    }
}

impl Drop for Unsettled<'_> {
    fn drop(&mut self) {
        let Some(attempt) = self.attempt.take() else { return };
        let (abandoned, uncertain_until) = (Arc::clone(self.abandoned), self.uncertain_until);
        abandoned.0.lock().push(Arc::clone(&attempt));
        let attaching = self.attaching.take();
        self.runtime.spawn(task::adopted(async move {
            attempt.keep_giving_back(uncertain_until, attaching).await;
            abandoned.0.lock().retain(|other| !Arc::ptr_eq(other, &attempt));
        }));
    }
}

pub(super) async fn holders(client: &ClientState, key: &Arc<str>) -> StoreResult<Vec<Holder>> {
    Ok(admin(client).await?.look(key, ALL_HOLDERS).await?.holders)
}

/// More holders than any lock has.
const ALL_HOLDERS: usize = 1_000_000;
const SHORTEST_TTL: Duration = Duration::from_millis(1);
