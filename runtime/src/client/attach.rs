//! Attaching to a lock that another process has detached.

use std::future::Future;

use super::LockClient;
use crate::call::detached::DetachedLock;
use crate::call::guard::LockGuard;
use crate::call::hand_over;
use crate::error::LockError;
use crate::options::Capacity;

impl LockClient {
    /// Takes over a [detached](LockGuard::detach) lock, with this client's settings. If several
    /// callers try, only one succeeds. Its [fencing token](crate::FencingToken) is higher than
    /// those of all earlier holders.
    ///
    /// The key is used as it was stored: this client's namespace is not added.
    ///
    /// # Cancel safety
    ///
    /// Dropping the call leaves the lock detached, as an error does.
    ///
    /// # Errors
    ///
    /// The lock stays detached, so the call can be repeated. If the store has changed the owner but
    /// its reply was lost, this client changes it back as soon as it reaches the store. Until then
    /// only this client can attach.
    ///
    /// - `Lost`: the detached lock has expired, another caller has attached to it, its text was cut
    ///   short, or it is from another store.
    /// - `Config`: the store does not support this (a quorum, files, ZooKeeper, the Redisson
    ///   format).
    /// - `Backend`: the store did not answer within `wait`, or refused.
    /// - `ShutDown`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// use std::time::Duration;
    ///
    /// use distlock::{LockClient, LockErrorKind, LockKey};
    ///
    /// let locks = LockClient::in_memory();
    /// let guard = locks.lock(LockKey::literal("order:7")).acquire().await?;
    /// let detached = guard.detach(Duration::from_secs(60)).await?;
    ///
    /// let guard = locks.attach(&detached).await?;
    /// let late = locks.attach(&detached).await.unwrap_err();
    /// assert_eq!(late.kind(), LockErrorKind::Lost { completed: false });
    /// # drop(guard);
    /// # Ok(())
    /// # }
    /// ```
    pub fn attach(
        &self,
        detached: &DetachedLock,
    ) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
        let (client, detached) = (self.clone(), detached.clone());
        async move {
            client.0.state.may_write().map_err(LockError::config)?;
            let mut settings = client.0.defaults;
            settings.resolve(Capacity::ONE)?;
            hand_over::attach(&client.0.state, &client.0.abandoned, &detached, settings).await
        }
    }
}
