//! Every option, with and without a trailing comma, in any order.

use std::time::Duration;

use distlock::{HeldLock, LockClient, LockError, distributed_lock, lock_template};

use crate::with_default;

#[distributed_lock(
    on_unavailable = "run_unlocked",
    client = &locks,
    crate = distlock,
    fallback_with = |_| Ok(None),
    guard = held,
    key = "all:<id>",
    lease = "5s",
    max_hold = "1m",
    max_waiters = 10,
    name = "all",
    on_lost = "cancel",
    reentrant = false,
    release = "await",
    strict = true,
    wait = "500ms",
    when = id > 0,
)]
async fn all(locks: LockClient, id: u64) -> Result<Option<HeldLock>, LockError> {
    let _ = (locks, id);
    Ok(held)
}

#[distributed_lock(wait = Duration::ZERO, keys = ["a:<a>", "b:<b>"], on_unavailable = "error", release = "background")]
async fn several(a: u64, b: u64) -> Result<u64, LockError> {
    Ok(a + b)
}

#[distributed_lock(
    key = "job",
    min_hold = "30s",
    retry_errors = "5s",
    wait = "0s",
    shared = false,
    fencing = true
)]
async fn job() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "read:<id>", shared = true, min_hold = Duration::from_secs(id))]
async fn read(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "pay", max_holders = limit + 1, retry_errors = "0s", wait = "1s")]
async fn pay(limit: u32) -> Result<u32, LockError> {
    Ok(limit)
}

#[distributed_lock(key = "alone", max_holders = 1, fencing = true)]
async fn alone() -> Result<(), LockError> {
    Ok(())
}

lock_template! {
    READ = "read:<id>", shared = true;
    PAY = "pay", max_holders = 10_000;
    JOB = "job", min_hold = "30s", retry_errors = "5s";
}

#[tokio::test]
async fn functions_with_many_options_run() {
    with_default(async |locks| {
        assert_eq!(all(locks, 1).await.unwrap().unwrap().key(), "all:1");
        assert_eq!(several(1, 2).await.unwrap(), 3);
        job().await.unwrap();
        assert_eq!(read(1).await.unwrap(), 1);
        assert_eq!(pay(2).await.unwrap(), 2);
        alone().await.unwrap();
    })
    .await;
}

#[test]
fn templates_with_options_make_their_keys() {
    let keys = [READ.key(&1), PAY.key(), JOB.key()];
    assert_eq!(keys.map(|key| key.to_string()), ["read:1", "pay", "job"]);
}
