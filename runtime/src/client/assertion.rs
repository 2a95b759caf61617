//! Whether the running code holds a lock.

use std::panic::Location;

use super::LockClient;
use crate::key::LockKey;
use crate::options::LockKind;
use crate::scope;
use crate::scope::frame::FrameRef;

impl LockClient {
    /// Whether the calling code runs under an exclusive lock on `key` that is still valid.
    ///
    /// Only the call chain counts: a function with the attribute, the closure of
    /// [`run`](crate::LockRequest::run), or code run through
    /// [`LockGuard::scope`](crate::LockGuard::scope) or [`LockScope`](crate::tasks::LockScope). A
    /// lock that another task holds does not count, nor does merely owning a guard. The store is
    /// not contacted.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// use distlock::{LockClient, LockKey};
    ///
    /// let locks = LockClient::in_memory();
    /// let key = LockKey::literal("stock:lock:7");
    /// assert!(!locks.holds(&key));
    /// assert!(locks.lock(&key).run(|_| async { locks.holds(&key) }).await?);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn holds(&self, key: &LockKey) -> bool {
        let frame = self.frame_of(key);
        frame.is_some_and(|frame| frame.kind().is_exclusive())
    }

    /// Like [`holds`](Self::holds), but also true for a lock that allows several holders. This is
    /// enough for code that only reads.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// use distlock::settings::LockOptions;
    /// use distlock::{LockClient, LockKey};
    ///
    /// let locks = LockClient::in_memory();
    /// let key = LockKey::literal("report");
    /// let reading = locks.lock(&key).options(LockOptions::new().shared());
    /// reading.run(|_| async { assert!(locks.holds_shared(&key) && !locks.holds(&key)) }).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn holds_shared(&self, key: &LockKey) -> bool {
        self.frame_of(key).is_some()
    }

    /// Asserts that the running code [holds](Self::holds) the lock of `key`: for functions that
    /// must only be called under it. To skip the check in release builds, write
    /// `debug_assert!(locks.holds(&key))`.
    ///
    /// # Panics
    ///
    /// If the lock is not held exclusively. The message names the caller and the key.
    ///
    /// # Examples
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
    /// use distlock::{LockClient, lock_key};
    ///
    /// async fn book(locks: &LockClient, sku_id: u64) {
    ///     locks.assert_holds(&lock_key!("stock:lock:<sku_id>"));
    ///     // ... what must not happen beside another booking ...
    /// }
    ///
    /// let locks = LockClient::in_memory();
    /// let sku_id = 7;
    /// locks.lock(lock_key!("stock:lock:<sku_id>")).run(|_| book(&locks, sku_id)).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn assert_holds(&self, key: &LockKey) {
        let fault = match self.frame_of(key).map(|frame| frame.kind()) {
            Some(LockKind::Exclusive) => return,
            Some(LockKind::Limited(limit)) => format!(
                " exclusively, but has only one of {limit} permits: take it without max_holders, or check \
                 holds_shared"
            ),
            Some(LockKind::Shared) => {
                " exclusively, but has only a read lock: take the lock without `shared`, or check \
                 holds_shared"
                    .to_owned()
            }
            None => ", and does not: call it from a function that is locked by this key, or by \
                     guard.scope(..)"
                .to_owned(),
        };
        panic!(
            "the code at {} must hold the lock of {:?}{fault}",
            Location::caller(),
            key.as_str()
        );
    }

    /// The `Frame` through which the calling code holds `key`, if the lock is still valid.
    fn frame_of(&self, key: &LockKey) -> Option<FrameRef> {
        let key = self.stored_text(key.clone()).ok()?;
        scope::find(&self.0.state, &key).filter(|frame| frame.over().is_none())
    }
}
