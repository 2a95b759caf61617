//! Timeouts that do not mistake a blocked runtime for a slow peer.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::timeout;

/// Returns the output of `future`, or `None` if it is not ready within `limit`.
pub(crate) async fn within<F: Future>(
    limit: Duration,
    mut future: Pin<&mut F>,
) -> Option<F::Output> {
    if let Ok(output) = timeout(limit, future.as_mut()).await {
        return Some(output);
    }
    // A runtime that was blocked handles its timers before its sockets: the reply may have arrived and
    // not been read yet.
    Box::pin(timeout(READING_TIME, future)).await.ok()
}

/// How long a reply that has arrived may take to be read.
pub(crate) const READING_TIME: Duration = Duration::from_millis(2);
