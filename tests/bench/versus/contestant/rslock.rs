//! rslock: polls at random times within 200 ms, its default.

use std::time::{Duration, Instant};

use rslock::{LockGuard, LockManager};

use super::connection::without_delay;
use super::key_text;

pub(crate) struct Rslock {
    manager: LockManager,
    lease: Duration,
}

impl Rslock {
    pub(super) fn connect(url: &str, lease: Duration) -> Self {
        Self { manager: LockManager::new(vec![without_delay(url)]), lease }
    }

    pub(super) async fn hold(&self, key: u64) -> LockGuard {
        self.manager.acquire(key_text(key).as_bytes(), self.lease).await.expect("waits for ever")
    }

    /// The loop of rslock's `acquire`, with a deadline. The last `lock` may finish its three tries
    /// late, because cancelling a `SET` in flight could block the key for a whole lease.
    pub(super) async fn hold_within(&self, key: u64, wait: Duration) -> Option<LockGuard> {
        let (key, deadline) = (key_text(key), Instant::now() + wait);
        while Instant::now() < deadline {
            if let Ok(lock) = self.manager.lock(key.as_bytes(), self.lease).await {
                return Some(LockGuard { lock });
            }
        }
        None
    }
}
