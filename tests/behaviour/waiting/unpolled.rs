//! Waiters that nobody polls any more, or that are dropped when they are granted the lock.

use std::future::Future;
use std::pin::{Pin, pin};

use distlock::{LockClient, LockGuard};
use testkit::{Store, on_every_store, unique_key};
use tokio::time::Instant;

use crate::common::{
    LONG, LockText, SOON, WOKEN, bound, freed, freed_within, ms, poll_once, queued, unpolled,
};

on_every_store! {
    unpolled_waiter_does_not_own_the_lock,
    unpolled_waiter_gets_the_lock_once_it_is_polled_again,
    waiter_dropped_at_the_grant_gives_it_back,
    unpolled_local_waiter_does_not_own_what_is_passed_on,
    waiters_behind_an_unpolled_waiter_acquire_in_order_after_one_claim,
    // On other stores the key is free at once, so a free key does not show that an offer has
    // lapsed.
    unpolled_waiter_is_not_in_the_way_of_a_try: offers,
}

/// Returns a waiter that is queued and no longer polled.
async fn sleeper<'a>(
    store: &Store,
    client: &'a LockClient,
    key: &'a str,
) -> Pin<Box<dyn Future<Output = Result<LockGuard, distlock::LockError>> + 'a>> {
    let mut sleeper = Box::pin(client.on(key).wait(LONG).acquire());
    let deadline = Instant::now() + SOON;
    loop {
        assert!(poll_once(sleeper.as_mut()).await.is_pending());
        match store {
            Store::Memory(_) | Store::Quorum(_) => break,
            Store::Redis(server) => {
                let mut connection = server.connection().await;
                let queue = format!("distlock:{{{key}}}:queue");
                let count: usize =
                    redis::AsyncCommands::zcard(&mut connection, queue).await.unwrap();
                if count == 1 {
                    break;
                }
            }
            Store::Other(store) if store.waiting(key).await == 1 => break,
            Store::Other(_) => {}
        }
        assert!(Instant::now() < deadline);
        tokio::time::sleep(ms(2)).await;
    }
    queued(store, key, 1).await;
    sleeper
}

async fn unpolled_waiter_does_not_own_the_lock(store: Store) {
    let key = unique_key("unpolled");
    let guard = unpolled(store.builder()).on(&key).acquire().await.unwrap();
    let client = unpolled(store.builder());
    let sleeper = sleeper(&store, &client, &key).await;
    let start = Instant::now();

    guard.release().await.unwrap();
    let other = unpolled(store.builder()).on(&key).wait(LONG).acquire().await.unwrap();

    // The lock passes on after one claim lease (500 ms).
    assert!(start.elapsed() < bound(&store, ms(600), WOKEN), "{:?}", start.elapsed());
    assert_eq!(store.owner_of(&key).await.as_deref(), Some(other.owner()));
    other.release().await.unwrap();
    let own = client.on(&key).wait(LONG).acquire().await.unwrap();
    own.release().await.unwrap();
    drop(sleeper);
}

async fn unpolled_waiter_gets_the_lock_once_it_is_polled_again(store: Store) {
    let key = unique_key("polled-again");
    let guard = store.client().on(&key).acquire().await.unwrap();
    let client = store.client();
    let sleeper = sleeper(&store, &client, &key).await;
    guard.release().await.unwrap();
    // Wait until the offer to `sleeper` has lapsed.
    freed_within(&store, &key, SOON).await;

    let guard = sleeper.await.unwrap();

    assert_eq!(store.owner_of(&key).await.as_deref(), Some(guard.owner()));
}

async fn unpolled_waiter_is_not_in_the_way_of_a_try(store: Store) {
    let key = unique_key("unpolled-try");
    let guard = store.client().on(&key).acquire().await.unwrap();
    let client = store.client();
    let sleeper = sleeper(&store, &client, &key).await;
    guard.release().await.unwrap();
    freed_within(&store, &key, SOON).await;

    let guard = client.on(&key).try_acquire().await.unwrap();

    assert!(guard.is_some(), "the lock is free, and who does not look does not wait");
    drop(sleeper);
}

async fn waiter_dropped_at_the_grant_gives_it_back(store: Store) {
    let key = unique_key("dropped-at-grant");
    let client = store.client();
    for round in 0..20 {
        let guard = store.client().on(&key).acquire().await.unwrap();
        let mut waiter = pin!(client.on(&key).wait(LONG).acquire());
        assert!(poll_once(waiter.as_mut()).await.is_pending());
        tokio::time::sleep(ms(3)).await;
        let _ = poll_once(waiter.as_mut()).await;
        guard.release().await.unwrap();
        // Vary when the waiter is dropped, relative to the grant, the claim and the offer.
        for _ in 0..round {
            tokio::task::yield_now().await;
        }
        waiter.set(client.on(&key).wait(LONG).acquire());
        freed(&store, &key).await;
    }
}

async fn unpolled_local_waiter_does_not_own_what_is_passed_on(store: Store) {
    let (key, client) = (unique_key("unpolled-local"), unpolled(store.builder()));
    let guard = client.on(&key).acquire().await.unwrap();
    let mut sleeper = Box::pin(client.on(&key).wait(LONG).acquire());
    assert!(poll_once(sleeper.as_mut()).await.is_pending());
    let start = Instant::now();

    guard.release().await.unwrap();
    let other = unpolled(store.builder()).on(&key).wait(LONG).acquire().await.unwrap();

    assert!(start.elapsed() < bound(&store, ms(600), WOKEN), "{:?}", start.elapsed());
    other.release().await.unwrap();
    // `sleeper` is served when it is polled again.
    sleeper.await.unwrap().release().await.unwrap();
    freed_within(&store, &key, SOON).await;
}

async fn waiters_behind_an_unpolled_waiter_acquire_in_order_after_one_claim(store: Store) {
    let (key, client) = (unique_key("unpolled-behind"), unpolled(store.builder()));
    let guard = client.on(&key).acquire().await.unwrap();
    let mut sleeper = Box::pin(client.on(&key).wait(LONG).acquire());
    assert!(poll_once(sleeper.as_mut()).await.is_pending());
    let mut waiters = Vec::new();
    for _ in 0..2 {
        let mut waiter = Box::pin(client.on(&key).wait(LONG).acquire());
        assert!(poll_once(waiter.as_mut()).await.is_pending());
        waiters.push(tokio::spawn(waiter));
    }
    let start = Instant::now();

    guard.release().await.unwrap();

    for waiter in waiters {
        let guard = waiter.await.unwrap().unwrap();
        assert!(start.elapsed() < bound(&store, ms(600), WOKEN), "{:?}", start.elapsed());
        guard.release().await.unwrap();
    }
    drop(sleeper);
    freed_within(&store, &key, SOON).await;
}
