//! Each new argument of the attribute and of `lock_template!`, with each form of its value.

use std::time::Duration;

use distlock::{
    LockClient, LockError, LockErrorKind, LockKey, LockKind, distributed_lock, lock_key,
    lock_template,
};

#[distributed_lock(key = "report", client = locks, shared = true)]
async fn shared(locks: &LockClient) -> Result<Vec<LockKind>, LockError> {
    Ok(kinds(locks))
}

#[distributed_lock(key = "report", client = locks, shared = false)]
async fn not_shared(locks: &LockClient) -> Result<Vec<LockKind>, LockError> {
    Ok(kinds(locks))
}

#[distributed_lock(key = "payments", client = locks, max_holders = 3)]
async fn limited(locks: &LockClient) -> Result<Vec<LockKind>, LockError> {
    Ok(kinds(locks))
}

#[distributed_lock(key = "tidy", client = locks, min_hold = "1h", retry_errors = "5s")]
async fn job(locks: &LockClient) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "sms", max_holders = limit, min_hold = time, retry_errors = time / 2)]
async fn by_expressions(limit: u32, time: Duration) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "report", shared = true, min_hold = "1s", retry_errors = "1s")]
fn not_async() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = ids.iter().map(|id| lock_key!("order:<id>")), client = locks)]
async fn computed_keys(locks: &LockClient, ids: &[u64]) -> Result<Vec<LockKind>, LockError> {
    Ok(kinds(locks))
}

#[distributed_lock(keys = keys)]
async fn borrowed_keys(keys: &[LockKey]) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = key)]
async fn borrowed_key(key: &LockKey) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [key, "other"])]
async fn borrowed_key_in_a_list(key: &LockKey) -> Result<(), LockError> {
    Ok(())
}

lock_template! {
    REPORT = "report:<day>", shared = true;
    WRITTEN = "report:<day>", shared = false;
    PAYMENTS = "payments", max_holders = 3;
    TIDY = "tidy", min_hold = "30s", retry_errors = "5s";
    SMS = "sms", max_holders = LIMIT, min_hold = SECOND, retry_errors = SECOND
}

const LIMIT: u32 = 10;
const SECOND: Duration = Duration::from_secs(1);

fn templates() -> [LockKey; 5] {
    [REPORT.key("monday"), WRITTEN.key("monday"), PAYMENTS.key(), TIDY.key(), SMS.key()]
}

fn kinds(locks: &LockClient) -> Vec<LockKind> {
    locks.held().holders().iter().map(|holder| holder.owner().kind()).collect()
}

#[tokio::test]
async fn every_argument_works() {
    let new = LockClient::in_memory;
    assert_eq!(shared(&new()).await.unwrap(), [LockKind::Shared]);
    assert_eq!(not_shared(&new()).await.unwrap(), [LockKind::Exclusive]);
    assert_eq!(limited(&new()).await.unwrap(), [LockKind::Limited(3)]);
    assert_eq!(computed_keys(&new(), &[1, 2]).await.unwrap(), [LockKind::Exclusive; 2]);

    let locks = new();
    job(&locks).await.unwrap();
    assert_eq!(job(&locks).await.unwrap_err().kind(), LockErrorKind::Timeout);
}

#[tokio::test]
async fn a_template_carries_its_kind() {
    for (key, kind) in [
        (REPORT.key("monday"), LockKind::Shared),
        (WRITTEN.key("monday"), LockKind::Exclusive),
        (PAYMENTS.key(), LockKind::Limited(3)),
        (SMS.key(), LockKind::Limited(LIMIT)),
    ] {
        let locks = LockClient::in_memory();
        let _guard = locks.lock(key).acquire().await.unwrap();
        assert_eq!(kinds(&locks), [kind]);
    }
}
