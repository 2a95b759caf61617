use std::future::Future;

use distlock::{LockClient, LockErrorKind, distributed_lock, tasks::finish};

use super::service::Error;

/// Your search index.
pub trait Index: Send + Sync + 'static {
    /// Reads the current data, and rebuilds the index from it.
    fn rebuild(&self) -> impl Future<Output = Result<(), Error>> + Send;
}

/// Call this after you have committed a change. It returns immediately.
pub fn after_change(locks: LockClient, index: impl Index) {
    // In a task of its own, the call keeps waiting when the request that made the change has ended.
    // With `finish`, a shutdown waits for the task.
    tokio::spawn(finish(async move {
        if let Err(error) = rebuild(&locks, &index).await {
            tracing::error!(?error, "the search index may be out of date");
        }
    }));
}

#[distributed_lock(
    key = "search:rebuild",
    client = locks,
    max_waiters = 1,
    wait = "1h",
    fallback_with = |error| match error.kind() {
        // Another call is already waiting. It has read nothing yet, so it will see this change.
        LockErrorKind::QueueFull => Ok(()),
        _ => Err(error.into()),
    }
)]
pub async fn rebuild(locks: &LockClient, index: &impl Index) -> Result<(), Error> {
    index.rebuild().await
}
