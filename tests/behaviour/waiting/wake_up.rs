//! When a waiter has the lock, and with which lease.

use testkit::{Store, on_every_store, unique_key};
use tokio::time::Instant;

use crate::common::{
    LONG, LockText, SOON, WOKEN, bound, calls_wait, freed, freed_within, ms, poll_once, queued,
    unpolled,
};

on_every_store! {
    waiter_gets_the_lock_when_it_is_released,
    waiter_gets_a_whole_lease_however_long_it_waited: leases,
    waiter_acquires_when_the_lease_of_the_holder_expires: leases,
    each_local_waiter_gets_the_lease_that_it_asked_for: leases,
    released_guard_passes_its_lock_to_a_local_waiter,
}

async fn waiter_gets_the_lock_when_it_is_released(store: Store) {
    let key = unique_key("handover");
    let guard = unpolled(store.builder()).on(&key).acquire().await.unwrap();
    let waiter = tokio::spawn(unpolled(store.builder()).on(&key).wait(LONG).acquire());
    queued(&store, &key, 1).await;
    let start = Instant::now();

    guard.release().await.unwrap();
    let guard = waiter.await.unwrap().unwrap();

    let took = start.elapsed();
    assert!(took < bound(&store, ms(5), WOKEN), "woken, not polled for: {took:?}");
    assert_eq!(store.owner_of(&key).await.as_deref(), Some(guard.owner()));
}

async fn waiter_gets_a_whole_lease_however_long_it_waited(store: Store) {
    let key = unique_key("whole-lease");
    let guard = store.client().on(&key).acquire().await.unwrap();
    let lease = ms(2_000);
    let waiter = tokio::spawn(store.client().on(&key).lease(lease).wait(LONG).acquire());
    tokio::time::sleep(ms(2_500)).await;

    guard.release().await.unwrap();
    let guard = waiter.await.unwrap().unwrap();

    // A call starts with at least half its lease, and some of that has passed by now.
    assert!(guard.remaining() > lease / 4, "{:?}", guard.remaining());
    assert!(store.remaining(&key).await.unwrap() > lease / 4);
}

async fn waiter_acquires_when_the_lease_of_the_holder_expires(store: Store) {
    let key = unique_key("dead-holder");
    let (start, lease) = (Instant::now(), ms(1_500));
    store.put_foreign(&key, "dead:1/0", Some(lease)).await;

    let guard = unpolled(store.builder()).on(&key).wait(LONG).acquire().await.unwrap();

    let took = start.elapsed();
    let latest = bound(&store, lease + ms(10), WOKEN);
    assert!(took >= lease && took < latest, "at the end of its lease, not {took:?}");
    guard.release().await.unwrap();
}

/// The previous holder's lease makes no difference.
async fn each_local_waiter_gets_the_lease_that_it_asked_for(store: Store) {
    let (key, client) = (unique_key("own-lease"), store.client());
    let guard = client.on(&key).lease(ms(6_000)).acquire().await.unwrap();
    let leases = [ms(2_000), ms(18_000), ms(3_000), ms(40_000)];
    // On etcd, a new grant may keep the lease of a place in the queue that another waiter made.
    let of_place = ms(if client.address().starts_with("etcd") { 15_000 } else { 0 });
    let calls: Vec<_> = leases
        .into_iter()
        .map(|lease| {
            let (store, key) = (store.clone(), key.clone());
            let request = client.on(&key).lease(lease).wait(LONG);
            tokio::spawn(request.run(move |held| async move {
                let (left, ttl) = (held.remaining(), store.remaining(&key).await.unwrap());
                assert!(left <= lease && left >= lease / 3, "{left:?} of {lease:?}");
                // If this process dies now, others wait for this lease, not for an earlier
                // holder's.
                assert!(ttl <= lease.max(of_place) && ttl >= lease / 3, "{ttl:?} of {lease:?}");
            }))
        })
        .collect();
    calls_wait(&client, &key, leases.len()).await;

    guard.release().await.unwrap();

    for call in calls {
        call.await.unwrap().unwrap();
    }
    freed_within(&store, &key, SOON).await;
}

async fn released_guard_passes_its_lock_to_a_local_waiter(store: Store) {
    let (key, client) = (unique_key("passed-on"), store.client());
    for by_drop in [false, true] {
        let guard = client.on(&key).acquire().await.unwrap();
        let old = (*guard).clone();
        let mut waiter = Box::pin(client.on(&key).wait(LONG).acquire());
        assert!(poll_once(waiter.as_mut()).await.is_pending());
        if by_drop {
            drop(guard);
        } else {
            guard.release().await.unwrap();
        }

        let guard = waiter.await.unwrap();

        // The old hold is over, even though the owner in the store may be unchanged.
        assert!(old.is_lost() && !guard.is_lost());
        assert!(old.extend(ms(1_000)).await.is_err());
        assert_eq!(store.owner_of(&key).await.as_deref(), Some(guard.owner()));
        let released = guard.owner().to_owned();
        guard.release().await.unwrap();
        assert_ne!(store.owner_of(&key).await, Some(released));
        // The waiter's own place in the store's queue is given up in the background.
        freed(&store, &key).await;
    }
}
