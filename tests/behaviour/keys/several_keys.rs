//! Several keys at once: all or nothing, without dead-lock.

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind, LockRequest};
use testkit::{Store, eventually, on_every_store, unique_key};
use tokio::time::{Instant, sleep};

use crate::common::{
    ANSWERED, Inside, LONG, LockText, SOON, bound, connected, freed, literal, ms, never_ends,
    queued,
};

on_every_store! {
    all_keys_are_held_and_released_together,
    key_named_twice_is_taken_once,
    overlapping_sets_in_any_order_all_get_done,
    failing_leaves_none_of_them,
    dropping_while_waiting_leaves_none_of_them,
    one_wait_bounds_them_all: leases,
    trying_is_none_if_one_is_held,
    nested_call_on_one_of_them_enters,
    losing_one_key_cancels_the_locked_function,
    earlier_key_is_free_while_the_call_waits_for_a_hot_one,
    later_key_is_free_while_the_call_waits_for_a_busy_one,
}

fn on_all(client: &LockClient, keys: &[&str]) -> LockRequest {
    client.lock_all(keys.iter().map(|key| literal(key)))
}

fn keys() -> (String, String) {
    (unique_key("all-a"), unique_key("all-b"))
}

async fn all_keys_are_held_and_released_together(store: Store) {
    let ((a, b), client) = (keys(), store.client());

    let guard = on_all(&client, &[&b, &a]).acquire().await.unwrap();

    assert_eq!(guard.key(), a, "the first one by its bytes");
    assert!(store.owner_of(&a).await.is_some() && store.owner_of(&b).await.is_some());
    guard.release().await.unwrap();
    assert!(store.owner_of(&a).await.is_none() && store.owner_of(&b).await.is_none());
}

async fn key_named_twice_is_taken_once(store: Store) {
    let ((a, b), client) = (keys(), store.client());

    let outcome = on_all(&client, &[&a, &b, &a]).wait(ms(0)).run(|_| async { 3 }).await;

    assert_eq!(outcome.unwrap(), 3);
}

async fn overlapping_sets_in_any_order_all_get_done(store: Store) {
    let ((a, b), c) = (keys(), unique_key("all-c"));
    let sets = [[&a, &b], [&b, &c], [&c, &a]];
    let inside = [Inside::default(), Inside::default(), Inside::default()];
    let rounds = if store.has_paused_time() { 200 } else { 60 };
    let mut tasks = Vec::new();
    for (number, set) in sets.iter().enumerate() {
        let client = store.client();
        let (set, inside) = (set.map(ToOwned::to_owned), inside.clone());
        tasks.push(tokio::spawn(async move {
            for round in 0..rounds {
                let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
                let keys = order.map(|index| &*set[index]);
                // The visits of the two keys of this set.
                let (first, second) = (&inside[number], &inside[(number + 1) % 3]);
                let call = on_all(&client, &keys).wait(LONG).run(|_| async {
                    let _visits = (first.enter(), second.enter());
                    tokio::task::yield_now().await;
                });
                call.await.unwrap();
            }
        }));
    }
    for task in tasks {
        task.await.unwrap();
    }
    for inside in &inside {
        assert_eq!((inside.total(), inside.most()), (2 * rounds, 1));
    }
}

async fn failing_leaves_none_of_them(store: Store) {
    let ((a, b), client) = (keys(), connected(&store).await);
    let _guard = store.client().on(&b).acquire().await.unwrap();

    let error = on_all(&client, &[&a, &b]).wait(ANSWERED).acquire().await.unwrap_err();

    assert_eq!((error.kind(), error.key()), (LockErrorKind::Timeout, Some(&*b)));
    freed(&store, &a).await;
}

async fn dropping_while_waiting_leaves_none_of_them(store: Store) {
    let ((a, b), client) = (keys(), store.client());
    let guard = store.client().on(&b).acquire().await.unwrap();
    let call = tokio::spawn(on_all(&client, &[&a, &b]).wait(LONG).acquire());
    queued(&store, &b, 1).await;

    call.abort();

    freed(&store, &a).await;
    guard.release().await.unwrap();
    freed(&store, &b).await;
}

async fn one_wait_bounds_them_all(store: Store) {
    let ((a, b), client) = (keys(), connected(&store).await);
    let until_free = ms(2_000);
    let wait = until_free + ANSWERED;
    store.put_foreign(&a, "other program", Some(until_free)).await;
    store.put_foreign(&b, "other program", Some(ms(60_000))).await;
    let start = Instant::now();

    let error = on_all(&client, &[&a, &b]).wait(wait).acquire().await.unwrap_err();

    let took = start.elapsed();
    assert_eq!((error.kind(), error.key()), (LockErrorKind::Timeout, Some(&*b)));
    // A separate `wait` for each key would end two seconds later.
    let late = bound(&store, ms(1), until_free * 2 / 3);
    assert!(took >= wait && took <= wait + late, "{took:?}");
}

async fn trying_is_none_if_one_is_held(store: Store) {
    let ((a, b), client) = (keys(), store.client());
    let guard = store.client().on(&b).acquire().await.unwrap();

    assert!(on_all(&client, &[&a, &b]).try_acquire().await.unwrap().is_none());

    freed(&store, &a).await;
    guard.release().await.unwrap();
    assert!(on_all(&client, &[&a, &b]).try_acquire().await.unwrap().is_some());
}

async fn nested_call_on_one_of_them_enters(store: Store) {
    let ((a, b), client) = (keys(), store.client());
    let call = on_all(&client, &[&a, &b]).run(|_| async {
        client.on(&b).wait(ms(0)).run(|_| async {}).await.unwrap();
        client.on(&a).wait(ms(0)).run(|_| async {}).await.unwrap();
        let c = unique_key("all-c");
        on_all(&client, &[&c, &b]).wait(LONG).run(|_| async {}).await.unwrap();
        assert_eq!(store.owner_of(&c).await, None, "c was the inner call's own");
        store.owner_of(&b).await.is_some()
    });

    assert!(call.await.unwrap());
}

async fn losing_one_key_cancels_the_locked_function(store: Store) {
    let ((a, b), client) = (keys(), store.client());
    let lease = ms(9_000);
    let call = on_all(&client, &[&a, &b]).lease(lease).run(|held| async {
        store.remove(&b).await;
        never_ends(held).await;
    });

    let error = call.await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false });
    assert_eq!(error.key(), Some(&*b));
    // `a` was renewed together with `b`, so without a release it would stay for a lease.
    let within = crate::common::SETTLES + bound(&store, ms(200), lease / 3);
    eventually("a is free", within, async || store.owner_of(&a).await.is_none()).await;
}

async fn later_key_is_free_while_the_call_waits_for_a_busy_one(store: Store) {
    let ((a, b), c, other) = (keys(), unique_key("all-c"), store.client());
    let busy = other.on(&b).acquire().await.unwrap();
    let call = tokio::spawn(on_all(&store.client(), &[&a, &b, &c]).wait(LONG).acquire());
    queued(&store, &b, 1).await;

    other.on(&c).wait(SOON).run(|_| async {}).await.unwrap();

    busy.release().await.unwrap();
    let _guard = call.await.unwrap().unwrap();
    assert!(store.owner_of(&c).await.is_some());
}

async fn earlier_key_is_free_while_the_call_waits_for_a_hot_one(store: Store) {
    let ((a, b), client, other) = (keys(), store.client(), store.client());
    let waiting = || client.stats().locks.iter().map(|lock| lock.waiting as u64).sum::<u64>();
    let busy = other.on(&b).acquire().await.unwrap();
    tokio::spawn(client.on(&b).wait(LONG).run(|_| async {}));
    eventually("b has a queue", LONG, async || waiting() == 1).await;
    let call = tokio::spawn(on_all(&client, &[&a, &b]).wait(LONG).acquire());
    eventually("the call has joined it", LONG, async || waiting() == 2).await;

    other.on(&a).wait(SOON).run(|_| async {}).await.unwrap();

    busy.release().await.unwrap();
    let guard = call.await.unwrap().unwrap();
    assert_eq!(guard.key(), a, "the first one by its bytes");
    assert!(store.owner_of(&a).await.is_some() && store.owner_of(&b).await.is_some());
}

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn very_many_keys_are_acquired_entered_and_released() {
    let store = Store::memory();
    let client = store.client();
    let all = || client.lock_all((0..50_000).map(|number| literal(&format!("item:{number}"))));

    let owner = all().run(|_| all().run(|_| store.owner_of("item:49999"))).await;

    assert!(owner.unwrap().unwrap().is_some());
    assert_eq!(store.owner_of("item:49999").await, None);
}

#[tokio::test(start_paused = true)]
async fn one_lost_while_waiting_for_the_next_is_no_success() {
    let store = MemoryStore::new();
    let client = || LockClient::builder().memory_store(store.clone()).build().unwrap();
    let busy = client().on("b").acquire().await.unwrap();
    let call = tokio::spawn(on_all(&client(), &["a", "b"]).acquire());
    sleep(ms(1)).await;

    store.lose("a");
    sleep(ms(1)).await;
    busy.release().await.unwrap();

    let error = call.await.unwrap().map(|guard| guard.is_lost()).unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false }, "{error}");
    assert_eq!((error.key(), store.get("b")), (Some("a"), None));
}
