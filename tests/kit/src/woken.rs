//! Time limits that cannot hide a missing wake-up.

use std::future::pending;
use std::time::Duration;

use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// Like `tokio::time::timeout`, but does not poll `future` again when the time is up.
///
/// Use it wherever `future` is expected to complete. `timeout` polls its future before it looks at the
/// time, so a future that nobody has woken would still succeed, woken by the timer.
pub async fn woken_within<F: Future>(limit: Duration, future: F) -> Result<F::Output, Elapsed> {
    tokio::select! {
        biased;
        Err(elapsed) = timeout(limit, pending::<()>()) => Err(elapsed),
        output = future => Ok(output),
    }
}
