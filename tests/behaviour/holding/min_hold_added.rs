//! `min_hold` of a call whose hold has begun before its body: a nested call, and one with several
//! keys.

use std::time::Duration;

use distlock::{LockClient, LockErrorKind};
use testkit::{Store, eventually, on_every_store, unique_key};
use tokio::time::{Instant, sleep};

use crate::common::{LONG, LockText, RENEWED, SOON, freed, literal, ms};

on_every_store! {
    nested_call_keeps_the_key_for_its_minimum: min_hold,
    nested_min_hold_is_stored_while_the_locked_function_runs: min_hold leases,
}

/// Outlasts the test.
const HOUR: Duration = Duration::from_hours(1);

async fn nested_call_keeps_the_key_for_its_minimum(store: Store) {
    let (key, client) = (unique_key("nested"), store.client());

    let outer = client.on(&key).run(|_| client.on(&key).min_hold(HOUR).run(|_| async {}));
    outer.await.unwrap().unwrap();

    assert!(client.on(&key).try_acquire().await.unwrap().is_none());
}

/// So it also holds if the process is killed.
async fn nested_min_hold_is_stored_while_the_locked_function_runs(store: Store) {
    let (key, client) = (unique_key("killed"), store.client());
    let lasts = async || store.remaining(&key).await.unwrap() > HOUR / 2;

    // No ordinary renewal is due before the test ends.
    let outer = client
        .on(&key)
        .lease(5 * LONG)
        .run(|_| client.on(&key).min_hold(HOUR).run(|_| eventually("it is renewed", SOON, lasts)));

    outer.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn nested_minimum_counts_from_the_nested_call_and_shortens_no_other() {
    let client = LockClient::in_memory();
    for (outer, inner, free_after) in [(0, 20, 25), (8, 20, 25), (40, 20, 40)] {
        let (start, request) = (Instant::now(), || client.on("job").lease(RENEWED));
        let call = request().min_hold(Duration::from_secs(outer)).run(async |_| {
            sleep(Duration::from_secs(5)).await;
            request().min_hold(Duration::from_secs(inner)).run(|_| async {}).await
        });
        call.await.unwrap().unwrap();

        request().wait(LONG).run(|_| async {}).await.unwrap();

        assert_eq!(start.elapsed().as_secs(), free_after, "{outer} s around {inner} s");
    }
}

#[tokio::test(start_paused = true)]
async fn minimum_of_several_keys_counts_from_when_the_last_is_obtained() {
    let store = Store::memory();
    let (client, other) = (store.client(), store.client());
    other.on("b").min_hold(ms(20_000)).run(|_| async {}).await.unwrap();

    let both = client.lock_all([literal("a"), literal("b")]).min_hold(ms(8_000)).wait(LONG);
    both.run(|_| async {}).await.unwrap();

    for key in ["a", "b"] {
        assert_eq!(store.remaining(key).await, Some(ms(8_000)), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn nested_call_that_lacks_another_key_keeps_none() {
    let store = Store::memory();
    let (client, other) = (store.client(), store.client());
    let _in_the_way = other.on("b").acquire().await.unwrap();
    let both = || client.lock_all([literal("a"), literal("b")]).min_hold(HOUR).run(|_| async {});

    let error = client.on("a").run(|_| both()).await.unwrap().unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
    freed(&store, "a").await;
}

#[tokio::test(start_paused = true)]
async fn nested_call_that_loses_a_key_before_its_locked_function_keeps_none() {
    let store = Store::memory();
    let client = store.client();
    store.put_foreign("c", "other program", Some(4 * RENEWED)).await;
    let all = client.lock_all(["a", "b", "c"].map(literal)).wait(LONG).lease(RENEWED);
    let loss = async {
        sleep(RENEWED).await;
        store.put_foreign("b", "other program", Some(LONG)).await;
    };

    let outer = client.on("a").run(|_| all.min_hold(HOUR).run(|_| async {}));
    let error = tokio::join!(outer, loss).0.unwrap().unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false }, "{error}");
    freed(&store, "a").await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn store_without_a_minimum_refuses_it_in_a_nested_call_too() {
    let folder = tempfile::tempdir().unwrap();
    let client = testkit::patient(format!("file://{}", folder.path().display())).build().unwrap();

    let outer = client.on("job").run(|_| client.on("job").min_hold(HOUR).run(|_| async {}));

    let error = outer.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
}
