//! Leaving a lock to another process, and taking it there.

use std::sync::Arc;
use std::time::Duration;

use super::detached::DetachedLock;
use super::entries::Entries;
use super::guard::LockGuard;
use crate::backend::Lock;
use crate::error::{LockError, LockErrorKind};
use crate::hold::Hold;
use crate::hold::attach::{Abandoned, Attach, Attached};
use crate::observe::attempt::Stay;
use crate::options::LockKind;
use crate::options::{LockOptions, Settings};
use crate::protocol::waiters::ContentionReport;
use crate::scope;
use crate::state::ClientState;
use crate::util::owner_id::{Mark, marked};

impl LockGuard {
    /// Reserves the lock for a caller that [attaches](crate::LockClient::attach) to the result
    /// `within` that time, in this process or another. Nobody else gets the lock meanwhile. If no
    /// caller attaches in time, the lock becomes free.
    ///
    /// The lock is not ours any more once this is polled: every [`HeldLock`](crate::HeldLock) of it says that it is
    /// lost.
    ///
    /// # Cancel safety
    ///
    /// Dropping the call releases the lock in the background.
    ///
    /// # Errors
    ///
    /// On an error the lock is released, as soon as no nested call or task uses it any more.
    ///
    /// - `Config`: nested calls or tasks with the scope of this lock are still inside, the guard
    ///   has several keys, the store does not support this (a quorum, files, ZooKeeper, the
    ///   Redisson format), or `within` is below 100 ms.
    /// - `Lost`, `HoldLimit`, `ShutDown`: the lock was not ours any more.
    /// - `Backend`: the store did not answer.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// use std::time::Duration;
    ///
    /// use distlock::{LockClient, LockKey};
    ///
    /// let web = LockClient::in_memory();
    /// # let worker = web.clone();
    /// let guard = web.lock(LockKey::literal("order:7")).acquire().await?;
    /// let message = guard.detach(Duration::from_secs(60)).await?.to_string();
    ///
    /// // In another process, which got the message from a queue:
    /// let guard = worker.attach(&message.parse()?).await?;
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn detach(self, within: Duration) -> Result<DetachedLock, LockError> {
        let hold = self.into_hold(within)?;
        let lock = hold.lease().lock();
        let owner = marked(&hold.client().instance.new_owner_like(&lock.owner), Mark::Detached);
        let detached = DetachedLock { key: Arc::clone(&lock.key), owner };
        hold.detach(Arc::clone(&detached.owner), within).await?;
        Ok(detached)
    }

    /// Detaches the lock again under the value that it was attached from. Use it with a queue that
    /// redelivers a message after a failure: the message stays valid, and nobody gets the lock
    /// between two attempts.
    ///
    /// # Cancel safety
    ///
    /// Dropping the call releases the lock in the background.
    ///
    /// # Errors
    ///
    /// As [`detach`](Self::detach), and `Config` if `detached` has another key, or is of another
    /// kind: exclusive, shared or limited.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// # use distlock::{LockClient, LockKey};
    /// # let worker = LockClient::in_memory();
    /// # let guard = worker.lock(LockKey::literal("order:7")).acquire().await?;
    /// # let detached = guard.detach(std::time::Duration::from_secs(60)).await?;
    /// use std::time::Duration;
    ///
    /// let guard = worker.attach(&detached).await?;
    /// // ... the work fails, and the queue will deliver the message once more ...
    /// guard.put_back(&detached, Duration::from_secs(60)).await?;
    ///
    /// let guard = worker.attach(&detached).await?;
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn put_back(
        self,
        detached: &DetachedLock,
        within: Duration,
    ) -> Result<(), LockError> {
        let hold = self.into_hold(within)?;
        if *hold.lease().key() != detached.key {
            let text =
                format!("the guard cannot be put back into the lock of {:?}", detached.key());
            return Err(LockError::config(text).with_key(hold.lease().key()));
        }
        if hold.lease().lock().kind != LockKind::of(&detached.owner) {
            let text = "the guard cannot be put back into a lock of another kind: they differ in \
                        `shared` or `max_holders`; use `detach`";
            return Err(LockError::config(text).with_key(hold.lease().key()));
        }
        hold.detach(Arc::clone(&detached.owner), within).await
    }

    fn into_hold(self, within: Duration) -> Result<Hold, LockError> {
        // `within` has the limits of a lease, but the error must name `within`.
        LockOptions::new().lease(within).resolve().map_err(|_| {
            LockError::config(format!(
                "a lock cannot be left for {within:?}: give the next process from 100 ms to 365 days"
            ))
        })?;
        self.into_entries().into_hold()
    }
}

/// Takes a detached lock, with the settings of the client.
///
/// If the future fails or is dropped, the lock stays detached.
pub(crate) async fn attach(
    client: &Arc<ClientState>,
    abandoned: &Arc<Abandoned>,
    detached: &DetachedLock,
    mut settings: Settings,
) -> Result<LockGuard, LockError> {
    let (begun_at, scope) = (client.now(), scope::current());
    let DetachedLock { key, owner } = detached;
    // Several holders have no fencing tokens.
    settings.fencing &= LockKind::of(owner).is_exclusive();
    if let Err(reason) = client.capabilities.admin.and(client.capabilities.detach) {
        return Err(LockError::config(reason).with_key(key));
    }
    let detached = Lock::new(Arc::clone(key), Arc::clone(owner));
    match (Attach { client, abandoned, detached, settings: &settings }).run().await {
        Ok(Attached::Held(hold)) => {
            Ok(LockGuard::new(Entries::first(&settings, hold, scope, Stay::none())))
        }
        Ok(Attached::TooLate(owner)) => Err(too_late(owner).with_key(key)),
        Err(refusal) => Err(refusal.error(
            client,
            key,
            LockKind::of(owner),
            begun_at,
            &ContentionReport::default(),
        )),
    }
}

/// The error for a detached lock that has expired, or that another owner has taken.
fn too_late(owner: Option<Arc<str>>) -> LockError {
    let found = if owner.is_some() { "somebody else's" } else { "gone" };
    let text = format!(
        "the detached lock is {found}: it is too late to attach (it has expired, or was attached to \
         before), its text was cut short, or it is from another server or database"
    );
    LockError::new(LockErrorKind::Lost { completed: false }, text).with_owner(owner).refused()
}
