//! `min_hold`: the key stays for a while, so that a job runs once per tick.

use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock, lock_template};

use super::held;

lock_template! {
    HOURLY = "jobs:hourly", min_hold = "30m";
    TABLE = "jobs:table";
    FORM = "form", wait = "10s";
}

#[distributed_lock(key = "jobs:nightly", min_hold = "30s", guard = held, client = client)]
async fn nightly(client: &LockClient, works: bool) -> Result<(), LockError> {
    let _ = client;
    if !works {
        held.give_up_min_hold();
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn job_runs_once_while_its_key_stays() {
    let client = LockClient::in_memory();

    nightly(&client, true).await.unwrap();

    tokio::time::sleep(Duration::from_millis(29_900)).await;
    assert_eq!(nightly(&client, true).await.unwrap_err().kind(), LockErrorKind::Timeout);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(nightly(&client, true).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn holder_returns_what_is_left_of_min_hold() {
    let client = LockClient::in_memory();
    nightly(&client, true).await.unwrap();
    tokio::time::sleep(Duration::from_secs(12)).await;

    let (_, left) = client.holder(LockKey::literal("jobs:nightly")).await.unwrap().unwrap();

    assert_eq!(left.as_secs(), 18);
}

#[tokio::test(start_paused = true)]
async fn job_that_gives_up_min_hold_can_run_again_immediately() {
    let client = LockClient::in_memory();

    nightly(&client, false).await.unwrap();
    assert!(!held(&client, "jobs:nightly").await);

    nightly(&client, true).await.unwrap();
    assert!(held(&client, "jobs:nightly").await);
}

#[tokio::test(start_paused = true)]
async fn keys_do_not_stay_if_one_of_them_was_not_free() {
    let client = LockClient::in_memory();
    let keys = || [HOURLY.key(), TABLE.key()];
    let other = client.lock(TABLE.key()).acquire().await.unwrap();

    assert!(client.lock_all(keys()).try_acquire().await.unwrap().is_none());
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(!held(&client, "jobs:hourly").await, "the job has not run");

    other.release().await.unwrap();
    client.lock_all(keys()).run(|_| async {}).await.unwrap();
    assert!(held(&client, "jobs:hourly").await);
}

/// The remaining key names this process as its owner, but the process no longer holds the lock.
#[tokio::test(start_paused = true)]
async fn error_of_a_job_that_has_run_speaks_of_no_deadlock() {
    let client = LockClient::in_memory();
    nightly(&client, true).await.unwrap();

    let error = nightly(&client, true).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Timeout);
    assert!(!error.to_string().contains("self-deadlock"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn call_inside_a_job_that_gets_not_all_keys_leaves_the_job_its_minimum() {
    let client = LockClient::in_memory();
    let _other = client.lock(TABLE.key()).acquire().await.unwrap();
    for options in [LockOptions::new(), LockOptions::new().shared()] {
        let keys = || client.lock_all([HOURLY.key(), TABLE.key()]).options(options.clone());
        let job = client.lock(HOURLY.key()).options(options.clone());

        let nested = job.run(|_| keys().try_acquire()).await.unwrap();

        assert!(nested.unwrap().is_none());
        assert!(held(&client, "jobs:hourly").await, "{options:?}");
        tokio::time::sleep(Duration::from_mins(30)).await;
    }
}

/// `wait` is shorter than `min_hold`, so a standby runs the job only after `give_up_min_hold`.
#[distributed_lock(key = "jobs:standby", min_hold = "30s", wait = "10s", guard = held, client = client)]
async fn with_standby(client: &LockClient, works: bool) -> Result<(), LockError> {
    let _ = client;
    tokio::time::sleep(Duration::from_secs(1)).await;
    if !works {
        held.give_up_min_hold();
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn standby_runs_the_job_only_if_it_is_given_up() {
    let store = MemoryStore::new();
    let clients =
        [(); 2].map(|()| LockClient::builder().memory_store(store.clone()).build().unwrap());

    let (first, second) =
        tokio::join!(with_standby(&clients[0], false), with_standby(&clients[1], true));
    first.and(second).unwrap();

    tokio::time::sleep(Duration::from_secs(30)).await;
    let (first, second) =
        tokio::join!(with_standby(&clients[0], true), with_standby(&clients[1], true));
    first.unwrap();
    assert_eq!(second.unwrap_err().kind(), LockErrorKind::Timeout);
}

#[distributed_lock(key = FORM.key(), min_hold = "5s", client = client)]
async fn submit(client: &LockClient) -> Result<(), LockError> {
    let _ = client;
    Ok(())
}

#[distributed_lock(key = FORM.key(), min_hold = "5s", wait = "0s", client = client)]
async fn submit_once(client: &LockClient) -> Result<(), LockError> {
    let _ = client;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn double_click_runs_twice_if_the_templates_wait_outlasts_min_hold() {
    let (client, start) = (LockClient::in_memory(), tokio::time::Instant::now());
    submit(&client).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;

    submit(&client).await.unwrap();

    assert!(start.elapsed() > Duration::from_millis(4_900), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn wait_of_zero_on_the_call_refuses_a_double_click_despite_the_templates_wait() {
    let client = LockClient::in_memory();
    submit_once(&client).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;

    let error = submit_once(&client).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Timeout);
}
