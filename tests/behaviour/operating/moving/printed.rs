use distlock::{HeldLock, LockClient, LockError, LockKey};

/// Runs `work` under the locks of both stores, and passes both locks to it.
async fn under_both<T>(
    old: &LockClient,
    new: &LockClient,
    key: &LockKey,
    work: impl AsyncFnOnce(HeldLock, HeldLock) -> T,
) -> Result<T, LockError> {
    let outer = old.lock(key).run(async |in_old| {
        let inner = new.lock(key).run(async |in_new| work(in_old, in_new).await);
        inner.await
    });
    outer.await?
}
