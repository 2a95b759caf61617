//! Polling for a condition, and keys that no other test uses.

use std::process;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// Waits until `condition` holds; panics with `what` when it does not within `limit`.
///
/// ```text
/// eventually("the key is gone", Duration::from_secs(1), async || owner_of(&key).await.is_none()).await;
/// ```
#[track_caller]
pub fn eventually(
    what: &str,
    limit: Duration,
    mut condition: impl AsyncFnMut() -> bool,
) -> impl Future<Output = ()> {
    let caller = std::panic::Location::caller();
    async move {
        let start = Instant::now();
        while !condition().await {
            assert!(
                start.elapsed() < limit,
                "not within {limit:?}: {what} (waited for at {caller})"
            );
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

/// Like [`eventually`], for synchronous code: it blocks the thread, and ignores paused time.
#[track_caller]
pub fn eventually_blocking(what: &str, limit: Duration, mut condition: impl FnMut() -> bool) {
    let start = std::time::Instant::now();
    while !condition() {
        assert!(start.elapsed() < limit, "not within {limit:?}: {what}");
        // Back off, since some conditions connect to a server that is still starting.
        std::thread::sleep((start.elapsed() / 20).clamp(POLL_EVERY, 10 * POLL_EVERY));
    }
}

/// A key under `prefix` that no other test, test run or process uses.
pub fn unique_key(prefix: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    format!("{prefix}:{}-{now}-{}", process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

const POLL_EVERY: Duration = Duration::from_millis(2);
