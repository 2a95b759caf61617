//! Locks that several hold at once: by the attribute, by templates and for several keys.

use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::{
    LockClient, LockError, LockErrorKind, LockGuard, LockKey, distributed_lock, lock_template,
};

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::held;

lock_template! {
    REPORT = "holders:report:<id>", shared = true;
    PROVIDER = "holders:provider", max_holders = 2;
    PLAIN = "holders:plain";
}

/// Returns whether a plain try and a shared try for `key` succeed.
async fn gets_in(client: &LockClient, key: &str) -> (bool, bool) {
    let key = LockKey::literal(key.to_owned());
    let plain = client.lock(&key).try_acquire().await.unwrap().is_some();
    (plain, client.lock(&key).shared().try_acquire().await.unwrap().is_some())
}

async fn on_all(client: &LockClient, keys: [LockKey; 2]) -> LockGuard {
    client.lock_all(keys).wait(Duration::ZERO).acquire().await.unwrap()
}

#[distributed_lock(key = "holders:read", shared = true, client = client)]
async fn read(client: &LockClient) -> Result<(), LockError> {
    let _ = client;
    Ok(())
}

#[distributed_lock(key = "holders:read", wait = "0s", client = client)]
async fn write(client: &LockClient) -> Result<(), LockError> {
    let _ = client;
    Ok(())
}

#[tokio::test]
async fn read_locks_run_concurrently_and_exclude_a_writer() {
    let client = LockClient::in_memory();
    let reader = client.lock(LockKey::literal("holders:read")).shared().acquire().await.unwrap();

    assert!(read(&client).await.is_ok());
    assert_eq!(write(&client).await.unwrap_err().kind(), LockErrorKind::Timeout);

    reader.release().await.unwrap();
    assert!(write(&client).await.is_ok());
}

#[distributed_lock(key = "holders:pay", max_holders = limit, wait = "0s", client = client)]
async fn pay(client: &LockClient, limit: u32) -> Result<(), LockError> {
    let _ = client;
    Ok(())
}

#[tokio::test]
async fn as_many_run_as_max_holders_says() {
    let client = LockClient::in_memory();
    let key = LockKey::literal("holders:pay");
    let _first = client.lock(&key).max_holders(3).acquire().await.unwrap();

    assert!(pay(&client, 2).await.is_ok());
    assert_eq!(pay(&client, 1).await.unwrap_err().kind(), LockErrorKind::Timeout);

    let _second = client.lock(&key).max_holders(3).acquire().await.unwrap();
    assert_eq!(pay(&client, 2).await.unwrap_err().kind(), LockErrorKind::Timeout);
    assert!(pay(&client, 3).await.is_ok());
}

#[tokio::test]
async fn limit_that_cannot_work_is_refused_when_the_program_runs() {
    let client = LockClient::in_memory();

    for limit in [0, 10_001] {
        assert_eq!(pay(&client, limit).await.unwrap_err().kind(), LockErrorKind::Config);
    }
    assert!(!held(&client, "holders:pay").await);
}

#[tokio::test]
async fn request_says_how_many_hold_the_lock_whatever_its_template_says() {
    let client = LockClient::in_memory();

    let shared = client.lock(PROVIDER.key()).shared().acquire().await.unwrap();
    assert_eq!(gets_in(&client, "holders:provider").await, (false, true));
    shared.release().await.unwrap();

    let _alone = client.lock(REPORT.key(&7)).max_holders(1).acquire().await.unwrap();
    assert_eq!(gets_in(&client, "holders:report:7").await, (false, false));

    let both = client.lock(PLAIN.key()).shared().max_holders(2).acquire().await;
    assert_eq!(both.unwrap_err().kind(), LockErrorKind::Config);
}

#[tokio::test]
async fn each_of_several_keys_is_taken_as_its_template_says() {
    let client = LockClient::in_memory();

    let guard = on_all(&client, [REPORT.key(&7), PLAIN.key()]).await;
    assert_eq!(gets_in(&client, "holders:report:7").await, (false, true));
    assert_eq!(gets_in(&client, "holders:plain").await, (false, false));
    guard.release().await.unwrap();

    let shared = LockOptions::new().shared().wait(Duration::ZERO);
    let keys = [REPORT.key(&7), PLAIN.key()];
    let _guard = client.lock_all(keys).options(shared).acquire().await.unwrap();
    assert_eq!(gets_in(&client, "holders:report:7").await, (false, true));
    assert_eq!(gets_in(&client, "holders:plain").await, (false, true));
}

#[tokio::test]
async fn key_that_is_named_twice_is_taken_as_its_strictest_template_says() {
    let client = LockClient::in_memory();
    let plain = || LockKey::literal("holders:report:7");

    for keys in [[REPORT.key(&7), plain()], [plain(), REPORT.key(&7)]] {
        let guard = on_all(&client, keys).await;
        assert_eq!(gets_in(&client, "holders:report:7").await, (false, false));
        guard.release().await.unwrap();
    }
}

#[tokio::test]
async fn template_that_cannot_work_refuses_all_keys() {
    lock_template!(NOBODY = "holders:nobody", max_holders = u32::MIN);
    let client = LockClient::in_memory();

    let outcome = client.lock_all([PLAIN.key(), NOBODY.key()]).acquire().await;

    assert_eq!(outcome.unwrap_err().kind(), LockErrorKind::Config);
}

#[tokio::test(start_paused = true)]
async fn places_that_stay_for_a_second_let_so_many_begin_in_any_second() {
    let client = LockClient::in_memory();
    let second = Duration::from_secs(1);
    let begins = |_| async { Instant::now() };
    let mut calls = JoinSet::new();
    for _ in 0..7 {
        let request = client.lock(PROVIDER.key()).min_hold(second).wait(10 * second);
        calls.spawn(request.run(begins));
    }

    let mut begun: Vec<_> = calls.join_all().await.into_iter().map(Result::unwrap).collect();

    begun.sort_unstable();
    assert!(begun.windows(3).all(|three| three[2] - three[0] >= second), "{begun:?}");
}
