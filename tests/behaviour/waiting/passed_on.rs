//! A lock that passes to a waiter of the same process, without the store being asked.

use std::future::pending;
use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind, LockKey};
use testkit::{Store, on_every_store, unique_key};
use tokio::time::{Instant, sleep};

use crate::common::{LONG, LockText, poll_once, waits_for_its_own};

on_every_store! {
    waiter_does_not_get_the_longer_lease_of_one_that_missed_its_turn: leases,
}

/// No renewal would shorten that lease, so the lock would stay for it if the waiter died.
async fn waiter_does_not_get_the_longer_lease_of_one_that_missed_its_turn(store: Store) {
    let (key, client, other) = (unique_key("missed"), store.client(), store.client());
    let guard = other.on(&key).acquire().await.unwrap();
    let [mut long, mut short] =
        [10 * LONG, LONG].map(|lease| Box::pin(client.on(&key).lease(lease).wait(LONG).acquire()));
    tokio::select! {
        outcome = &mut long => panic!("it does not wait: {outcome:?}"),
        () = waits_for_its_own(&store, &client, &key) => {}
    }
    assert!(poll_once(short.as_mut()).await.is_pending());

    guard.release().await.unwrap();

    let _guard = short.await.unwrap();
    let remaining = store.remaining(&key).await.unwrap();
    assert!(remaining < 2 * LONG, "{remaining:?}");
}

#[tokio::test(start_paused = true)]
async fn key_deleted_during_a_short_hold_is_missed_after_a_hundredth_of_the_lease() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).lease(LEASE).build().unwrap();
    let request = || locks.lock(LockKey::literal("stock"));
    let first = request().run(async |held| {
        sleep(Duration::from_millis(3)).await;
        store.remove("stock");
        (held.owner().to_owned(), Instant::now())
    });
    let mut next_owner = String::new();
    let next = request().run(|held| {
        held.owner().clone_into(&mut next_owner);
        pending::<()>()
    });

    let (first, next) = tokio::join!(biased; first, next);

    let (owner, passed_at) = first.unwrap();
    assert_eq!(next_owner, owner, "the lock was passed on");
    assert_eq!(next.unwrap_err().kind(), LockErrorKind::Lost { completed: false });
    assert!(passed_at.elapsed() <= LEASE / 100, "{:?}", passed_at.elapsed());
}

const LEASE: Duration = Duration::from_secs(10);
