//! A free lock is taken, whatever wake-up was lost: waiters ask early enough for their own `wait`.

use std::time::Duration;

use distlock::{LockClient, LockErrorKind, LockGuard};
use redis::AsyncCommands;
use testkit::{
    Proxy, RedisServer, Store, acquire_command, eventually, on_every_store, unique_key,
    woken_within,
};
use tokio::time::Instant;

use crate::common::{
    ANSWERED, LONG, LockText, SOON, WOKEN, bound, connected, ms, queued, unpolled,
    waits_for_its_own,
};

on_every_store! {
    deleted_lock_is_had_within_the_default_wait,
    release_that_finds_its_key_gone_serves_the_queue,
    key_deleted_before_a_hold_passes_on_is_noticed_soon: unwatched,
    // On a quorum each node has a value of its own, which these tests would have to make up.
    lock_that_lost_its_ttl_is_waited_for: foreign single,
    timeout_on_a_lock_without_ttl_says_what_to_do: foreign single,
}

/// A holder, and a waiter of another client with the default `wait`, 3 seconds.
async fn holder_and_waiter(
    store: &Store,
    key: &str,
) -> (LockGuard, tokio::task::JoinHandle<Result<LockGuard, distlock::LockError>>) {
    let guard = store.client().on(key).lease(LONG).acquire().await.unwrap();
    let waiter = tokio::spawn(connected(store).await.on(key).acquire());
    queued(store, key, 1).await;
    (guard, waiter)
}

/// The waiter is not notified, and the holder's next renewal comes long after the waiter's `wait`.
async fn deleted_lock_is_had_within_the_default_wait(store: Store) {
    let key = unique_key("deleted");
    let (_guard, waiter) = holder_and_waiter(&store, &key).await;

    store.remove(&key).await;

    let _guard = waiter.await.unwrap().expect("the lock was free for most of its wait");
}

async fn release_that_finds_its_key_gone_serves_the_queue(store: Store) {
    let key = unique_key("gone");
    let guard = unpolled(store.builder()).on(&key).lease(LONG).acquire().await.unwrap();
    let waiter = tokio::spawn(unpolled(store.builder()).on(&key).wait(LONG).acquire());
    queued(&store, &key, 1).await;
    store.remove(&key).await;
    let start = Instant::now();

    guard.release().await.unwrap();

    let _guard = waiter.await.unwrap().unwrap();
    let took = start.elapsed();
    assert!(took < bound(&store, ms(20), WOKEN), "woken, not polled for: {took:?}");
}

async fn lock_that_lost_its_ttl_is_waited_for(store: Store) {
    let key = unique_key("persisted");
    let guard = store.client().on(&key).lease(LONG).acquire().await.unwrap();
    store.put_foreign(&key, guard.owner(), None).await;
    let waiter = tokio::spawn(store.client().on(&key).wait(LONG).acquire());
    queued(&store, &key, 1).await;

    guard.release().await.unwrap();

    let _guard = waiter.await.unwrap().unwrap();
}

async fn timeout_on_a_lock_without_ttl_says_what_to_do(store: Store) {
    let key = unique_key("orphan");
    let owner = "gone:1/0123456789abcdef0123456789abcdef";
    store.put_foreign(&key, owner, None).await;

    let error = connected(&store).await.on(&key).wait(ANSWERED).acquire().await.unwrap_err();

    assert_eq!((error.kind(), error.owner()), (LockErrorKind::Timeout, Some(owner)));
    assert_eq!(error.retry_after(), None);
    let text = error.to_string();
    assert!(text.contains("no TTL") && text.contains("remove the key"), "{text}");
}

/// The next body starts while the key is missing from the store. It must be stopped before the
/// regular renewal, a third of a lease later.
async fn key_deleted_before_a_hold_passes_on_is_noticed_soon(store: Store) {
    let key = unique_key("passed-on");
    let client = store.builder().local_handoff(8, LONG).build().unwrap();
    let guard = client.on(&key).lease(LONG).acquire().await.unwrap();
    let waiter = tokio::spawn(client.on(&key).lease(LONG).wait(LONG).acquire());
    waits_for_its_own(&store, &client, &key).await;
    // Let the store's last confirmation of the lock age.
    tokio::time::sleep(LONG / 50).await;
    store.remove(&key).await;
    let deleted = guard.owner().to_owned();

    guard.release().await.unwrap();

    let next = waiter.await.unwrap().unwrap();
    if next.owner() == deleted {
        woken_within(bound(&store, LONG / 50, SOON), next.lost())
            .await
            .expect("the loss is noticed");
    } else {
        // The client found the key free before the release, and has taken it anew.
        assert!(!store.has_paused_time(), "no time has passed for that");
        assert_eq!(store.owner_of(&key).await.as_deref(), Some(next.owner()));
    }
}

/// Somebody deletes one of the two keys that a queue has on Redis.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_serves_a_waiter_whose_queue_has_lost_a_key() {
    let store = Store::redis();
    for part in ["queue", "waiters"] {
        let key = unique_key("half-a-queue");
        let (guard, waiter) = holder_and_waiter(&store, &key).await;
        let deleted: usize = RedisServer::shared()
            .connection()
            .await
            .del(format!("distlock:{{{key}}}:{part}"))
            .await
            .unwrap();
        assert_eq!(deleted, 1, "{part}");

        guard.release().await.unwrap();

        let _guard =
            waiter.await.unwrap().unwrap_or_else(|error| panic!("without {part}: {error}"));
    }
}

fn behind(proxy: &Proxy) -> LockClient {
    LockClient::builder().url(proxy.url()).response_timeout(LONG).build().unwrap()
}

/// By the time the reply arrives, the grant has expired and the lock is free.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answer_later_than_the_lease_is_tried_again_within_wait() {
    let server = RedisServer::shared();
    let proxy = Proxy::start(server.address());
    let (client, key) = (behind(&proxy), unique_key("late-answer"));
    client.on(&unique_key("connects")).acquire().await.unwrap().release().await.unwrap();
    let lease = ms(500);
    let gate = proxy.hold_next_reply(acquire_command());

    let call = tokio::spawn(client.on(&key).lease(lease).wait(LONG).acquire());
    gate.reached().await;
    tokio::time::sleep(2 * lease).await;
    gate.open();

    let _guard = call.await.unwrap().unwrap();
}

/// The store renewed the lock in time, but the holder hears of it only after the loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extension_whose_answer_comes_after_the_loss_says_lost() {
    let server = RedisServer::shared();
    let proxy = Proxy::start(server.address());
    let (client, key) = (behind(&proxy), unique_key("late-extension"));
    let store = Store::redis();
    let guard = client.on(&key).lease(Duration::from_secs(2)).acquire().await.unwrap();
    let gate = proxy.hold_next_reply("EVALSHA");
    let held = (*guard).clone();
    let extension = tokio::spawn(async move { held.extend(LONG).await });
    gate.reached().await;

    store.put_foreign(&key, "somebody else", Some(LONG)).await;
    eventually("the watchdog notices", SOON, async || guard.is_lost()).await;
    gate.open();

    let error = extension.await.unwrap().unwrap_err();
    assert!(matches!(error.kind(), LockErrorKind::Lost { .. }), "{error}");
}
