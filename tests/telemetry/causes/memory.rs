//! The exact cause on the memory store. In paused time, nothing is noticed late unless a test says so.

use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockGuard, lock_key};
use testkit::logged::ThreadLog;
use tokio::time::{advance, sleep};

const LEASE: Duration = Duration::from_secs(10);

/// Loses a lock with this `max_hold` by `fault`. Returns the cause in its warning, which its error has too.
async fn cause_of(max_hold: Duration, fault: impl AsyncFnOnce(&MemoryStore)) -> String {
    let (log, store) = (ThreadLog::listen(), MemoryStore::new());
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let request = locks.lock(lock_key!("k")).lease(LEASE).max_hold(max_hold);
    let guard: LockGuard = request.acquire().await.unwrap();

    fault(&store).await;
    guard.lost().await;
    // The driver logs the loss, if the guard has noticed it first.
    sleep(LEASE).await;

    let warning = log.take().into_iter().find(|entry| entry.field("message") == "lock lost");
    let cause = warning.unwrap().field("distlock.error");
    let error = guard.check().unwrap_err().to_string();
    assert!(error.contains(&cause), "{error}, but the warning says: {cause}");
    cause
}

#[tokio::test(start_paused = true)]
async fn store_that_fails_is_not_taken_for_a_pause() {
    let cause = cause_of(10 * LEASE, async |store| store.go_down()).await;

    assert!(cause.contains("down") && !cause.contains("this process"), "{cause}");
}

#[tokio::test(start_paused = true)]
async fn missing_key_is_told_from_another_owner_and_from_another_value() {
    let gone = cause_of(10 * LEASE, async |store| store.remove("k")).await;
    let taken =
        cause_of(10 * LEASE, async |store| store.insert_foreign("k", "other", Some(LEASE))).await;
    let foreign = cause_of(10 * LEASE, async |store| store.insert_foreign_type("k")).await;

    assert_eq!(gone, "nobody holds the key");
    assert_eq!(taken, "another owner holds the key");
    assert_eq!(foreign, "the key has a value that is not a lock");
}

#[tokio::test(start_paused = true)]
async fn pause_of_one_lease_is_named_with_how_late_it_was_noticed() {
    let cause = cause_of(10 * LEASE, async |_| advance(LEASE).await).await;

    assert_eq!(cause, "this process was paused or starved, and noticed the loss 102.0ms late");
}

#[tokio::test(start_paused = true)]
async fn loss_that_is_noticed_within_the_margin_for_drift_claims_no_pause() {
    let cause = cause_of(10 * LEASE, async |_| advance(LEASE - LEASE / 200).await).await;

    assert_eq!(cause, "no renewal failed, but none was answered in time");
}

#[tokio::test(start_paused = true)]
async fn pause_beyond_max_hold_is_not_blamed_on_the_function_alone() {
    let cause = cause_of(LEASE, async |_| advance(2 * LEASE).await).await;

    assert!(cause.starts_with("this process was paused"), "{cause}");
}

#[tokio::test(start_paused = true)]
async fn pause_during_an_outage_gives_both_facts() {
    let cause = cause_of(10 * LEASE, async |store| {
        store.go_down();
        sleep(LEASE / 2).await;
        advance(LEASE).await;
    });

    let cause = cause.await;
    assert!(cause.starts_with("this process was paused") && cause.contains("down"), "{cause}");
}
