//! Shared and limited locks: which holders may overlap, their order of entry, and the guarantees
//! that carry over from plain locks.

use std::sync::Arc;
use std::time::Duration;

use distlock::settings::{LockOptions, Release};
use distlock::{LockErrorKind, lock_template};
use futures_util::future::join_all;
use testkit::{Store, eventually, on_every_store, patient, unique_key, woken_within};
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::common::{
    ANSWERED, Inside, LONG, LockText, PAST_ONE_LEASE, RENEWED, SOON, begun, bound, connected,
    freed, literal, ms, never_ends, queued, slack,
};

lock_template!(READ = "<report>", shared = true);

const SHARED: LockOptions = LockOptions::new().shared();

const fn limited(max_holders: u32) -> LockOptions {
    LockOptions::new().max_holders(max_holders)
}

on_every_store! {
    read_lock_has_many_holders_and_excludes_a_writer: groups,
    limit_holds_for_all_instances: groups,
    callers_of_both_limits_work_side_by_side_up_to_the_lower_one: groups,
    one_who_wants_the_lock_alone_gets_in_between_readers_that_always_overlap: groups,
    readers_get_in_between_writers_that_always_wait: groups,
    reader_acquires_when_the_writer_ahead_gives_up: groups,
    there_are_no_fencing_tokens: groups,
    wait_is_a_bound: groups,
    waiter_that_is_dropped_leaves_nothing_behind: groups,
    holders_are_renewed: groups,
    holder_that_is_removed_is_lost_and_the_others_are_not_alone: groups,
    lock_is_released_in_the_background: groups,
    queue_of_a_process_is_bounded: groups,
    nested_call_enters_a_lock_that_is_at_least_as_strict: groups,
    sibling_calls_take_turns_on_a_permit_and_run_concurrently_under_a_read_lock: groups,
    several_keys_are_taken_each_as_its_template_says: groups,
}

async fn read_lock_has_many_holders_and_excludes_a_writer(store: Store) {
    let (key, clients) = (unique_key("shared"), [(); 3].map(|()| store.client()));
    let together = Arc::new(Barrier::new(6));
    let mut readers = JoinSet::new();
    for at in 0..6 {
        let (request, together) =
            (clients[at % 3].on(&key).options(SHARED).wait(LONG), Arc::clone(&together));
        // Nobody goes on before all are inside.
        readers.spawn(async move { request.run(|_| async move { together.wait().await }).await });
    }
    while let Some(reader) = readers.join_next().await {
        reader.unwrap().unwrap();
    }

    let reader = clients[0].on(&key).options(SHARED).acquire().await.unwrap();
    assert!(clients[1].on(&key).try_acquire().await.unwrap().is_none());
    let refused = clients[1].on(&key).wait(Duration::ZERO).acquire().await.unwrap_err();
    assert_eq!(refused.owner(), Some(reader.owner()));
    let (owner, _) = clients[1].holder(literal(&key)).await.unwrap().unwrap();
    assert_eq!(owner, reader.owner());
    reader.release().await.unwrap();
    let writer = clients[1].on(&key).try_acquire().await.unwrap().expect("nobody reads");
    assert!(clients[0].on(&key).options(SHARED).try_acquire().await.unwrap().is_none());
    drop(writer);
}

async fn limit_holds_for_all_instances(store: Store) {
    let (key, inside) = (unique_key("limited"), Inside::default());
    let mut calls = JoinSet::new();
    for _ in 0..3 {
        let client = store.client();
        for _ in 0..8 {
            let (request, inside) =
                (client.on(&key).options(limited(3)).wait(LONG), inside.clone());
            calls.spawn(request.run(move |held| async move {
                let visit = inside.enter();
                sleep(ms(5)).await;
                // Stay until three holders have overlapped, however slowly the others arrive.
                let three = async {
                    while inside.most() < 3 {
                        sleep(ms(5)).await;
                    }
                };
                woken_within(LONG, three).await.expect("three are inside at once");
                assert!(!held.is_lost());
                drop(visit);
            }));
        }
    }
    for call in calls.join_all().await {
        call.unwrap();
    }
    assert_eq!((inside.total(), inside.most()), (24, 3));
    assert_eq!(store.owner_of(&key).await, None);
}

/// As during a deploy that changes the limit.
async fn callers_of_both_limits_work_side_by_side_up_to_the_lower_one(store: Store) {
    let (key, clients) = (unique_key("limits"), [(); 2].map(|()| store.client()));
    let both = Arc::new(Barrier::new(2));
    let mut calls = JoinSet::new();
    for (client, limit) in clients.iter().zip([2, 5]) {
        let (request, both) =
            (client.on(&key).options(limited(limit)).wait(LONG), Arc::clone(&both));
        calls.spawn(async move { request.run(|_| async move { both.wait().await }).await });
    }
    while let Some(call) = calls.join_next().await {
        call.unwrap().unwrap();
    }

    let guards = [
        clients[0].on(&key).options(limited(2)).acquire().await.unwrap(),
        clients[1].on(&key).options(limited(5)).acquire().await.unwrap(),
    ];
    assert!(clients[1].on(&key).options(limited(5)).try_acquire().await.unwrap().is_none());
    drop(guards);
}

async fn one_who_wants_the_lock_alone_gets_in_between_readers_that_always_overlap(store: Store) {
    let (key, inside) = (unique_key("writer"), Inside::default());
    let mut readers = JoinSet::new();
    for _ in 0..4 {
        let (client, key, inside) = (store.client(), key.clone(), inside.clone());
        readers.spawn(async move {
            loop {
                let read = client.on(&key).options(SHARED).wait(LONG).run(|_| async {
                    let _visit = inside.enter();
                    sleep(ms(20)).await;
                });
                read.await.unwrap();
            }
        });
    }
    eventually("they overlap", SOON, async || inside.most() > 1).await;

    let writer = store.client();
    for _ in 0..5 {
        // Wait far less than a lease, so that success cannot come from a stalled reader expiring.
        let alone = writer.on(&key).wait(SOON).run(|_| async { inside.now() });
        assert_eq!(alone.await.unwrap(), 0);
    }
    readers.shutdown().await;
}

async fn readers_get_in_between_writers_that_always_wait(store: Store) {
    let (key, reader) = (unique_key("reader"), store.client());
    let mut writers = JoinSet::new();
    for _ in 0..3 {
        let (client, key) = (store.client(), key.clone());
        writers.spawn(async move {
            loop {
                client.on(&key).wait(LONG).run(|_| sleep(ms(5))).await.unwrap();
            }
        });
    }
    for _ in 0..5 {
        reader.on(&key).options(SHARED).wait(SOON).run(|_| async {}).await.unwrap();
    }
    writers.shutdown().await;
}

async fn reader_acquires_when_the_writer_ahead_gives_up(store: Store) {
    let (key, clients) = (unique_key("gives-up"), [(); 3].map(|()| store.client()));
    let inside = clients[0].on(&key).options(SHARED).acquire().await.unwrap();
    let writer = tokio::spawn(clients[1].on(&key).wait(LONG).acquire());
    queued(&store, &key, 1).await;
    let reader = tokio::spawn(clients[2].on(&key).options(SHARED).wait(LONG).acquire());
    queued(&store, &key, 2).await;

    writer.abort();
    drop(woken_within(SOON, reader).await.expect("the way is free").unwrap().unwrap());
    drop(inside);
}

async fn there_are_no_fencing_tokens(store: Store) {
    let client = store.builder().fencing().build().unwrap();
    let request = || client.on(&unique_key("tokens")).options(SHARED);
    let guard = request().acquire().await.expect("the default of the client is for plain locks");
    let error = guard.fencing_token().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
    assert!(!guard.is_lost());
    let error = request().fencing().acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
}

async fn wait_is_a_bound(store: Store) {
    let (store, wait) = (&store, bound(&store, ms(300), ANSWERED));
    let cases = [(limited(2), wait), (SHARED, wait), (limited(2), Duration::ZERO)];
    // Each case has its own key, so that they can wait side by side.
    join_all(cases.map(|(options, wait)| async move {
        let (key, client) = (unique_key("bound"), store.client());
        let take = || client.on(&key).options(limited(2)).wait(LONG).acquire();
        let (first, second) = (take().await.unwrap(), take().await.unwrap());
        let other = connected(store).await;

        let start = tokio::time::Instant::now();
        let error = other.on(&key).options(options).wait(wait).acquire().await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
        let owners = [first.owner(), second.owner()];
        assert!(owners.contains(&error.owner().unwrap()), "{error}");
        assert!(start.elapsed() >= wait && start.elapsed() <= wait + slack(store));
    }))
    .await;
}

async fn waiter_that_is_dropped_leaves_nothing_behind(store: Store) {
    let (key, clients) = (unique_key("dropped"), [(); 2].map(|()| store.client()));
    let holder = clients[0].on(&key).acquire().await.unwrap();
    let waiter = tokio::spawn(clients[1].on(&key).options(SHARED).wait(LONG).acquire());
    queued(&store, &key, 1).await;
    waiter.abort();
    waiter.await.unwrap_err();
    holder.release().await.unwrap();
    freed(&store, &key).await;
    clients[1].shutdown(SOON).await.unwrap();
}

async fn holders_are_renewed(store: Store) {
    let (key, client) = (unique_key("renewed"), store.client());
    let take = |options| client.on(&key).options(options).lease(RENEWED).acquire();
    let guards = [take(SHARED).await.unwrap(), take(limited(7)).await.unwrap()];
    sleep(PAST_ONE_LEASE).await;
    assert!(guards.iter().all(|guard| !guard.is_lost()));
    assert!(store.client().on(&key).try_acquire().await.unwrap().is_none());
    for guard in guards {
        guard.release().await.unwrap();
    }
    assert_eq!(store.owner_of(&key).await, None);
}

async fn holder_that_is_removed_is_lost_and_the_others_are_not_alone(store: Store) {
    let (key, client) = (unique_key("removed"), store.client());
    let body = begun(client.on(&key).options(SHARED).lease(RENEWED), never_ends).await;
    store.remove(&key).await;
    let error = woken_within(LONG, body).await.expect("the loss is found").unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false }, "{error}");
}

async fn lock_is_released_in_the_background(store: Store) {
    let (key, client) = (unique_key("background"), store.client());
    for options in [SHARED, limited(2)] {
        let request = client.on(&key).options(options).release(Release::Background);
        request.run(|_| async {}).await.unwrap();
        drop(client.on(&key).options(limited(2)).acquire().await.unwrap());
        freed(&store, &key).await;
    }
}

async fn queue_of_a_process_is_bounded(store: Store) {
    let (key, client) = (unique_key("full"), store.client());
    let holder = store.client().on(&key).acquire().await.unwrap();
    let request = || client.on(&key).options(SHARED).wait(LONG).max_waiters(1);
    let waiter = tokio::spawn(request().acquire());
    queued(&store, &key, 1).await;

    let error = request().acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::QueueFull, "{error}");
    waiter.abort();
    waiter.await.unwrap_err();
    let waits = request().acquire();
    holder.release().await.unwrap();
    drop(woken_within(SOON, waits).await.expect("there is room again").unwrap());
}

/// The kinds, strictest first: one holder, two, three, any number.
async fn nested_call_enters_a_lock_that_is_at_least_as_strict(store: Store) {
    let client = store.client();
    let kinds = [limited(1), limited(2), limited(3), SHARED];
    for (outer, around) in kinds.iter().enumerate() {
        for (inner, inside) in kinds.iter().enumerate() {
            let key = unique_key("nested");
            let call = client.on(&key).options(around.clone()).run(|held| {
                let nested = client.on(&key).options(inside.clone()).wait(LONG);
                async move {
                    let entered = nested.run(|nested| async move { nested.owner().to_owned() });
                    (held.owner().to_owned(), entered.await)
                }
            });
            match call.await.unwrap() {
                (owner, Ok(nested)) => {
                    assert!(outer <= inner, "{outer} {inner}");
                    assert_eq!(owner, nested, "its chain's place");
                }
                (_, Err(error)) => {
                    assert!(outer > inner, "{outer} {inner}: {error}");
                    assert_eq!(error.kind(), LockErrorKind::Reentrant, "{error}");
                }
            }
        }
    }
}

async fn sibling_calls_take_turns_on_a_permit_and_run_concurrently_under_a_read_lock(store: Store) {
    let client = store.client();
    for (options, most) in [(limited(3), 1), (SHARED, 2)] {
        let (key, inside) = (unique_key("siblings"), Inside::default());
        let branch = || {
            client.on(&key).options(options.clone()).wait(LONG).run(|_| async {
                let _visit = inside.enter();
                eventually("all that fit are inside", LONG, async || inside.most() >= most).await;
                sleep(ms(20)).await;
            })
        };
        let call = client.on(&key).options(options.clone()).run(|_| async {
            let (one, other) = tokio::join!(branch(), branch());
            one.and(other)
        });
        call.await.unwrap().unwrap();
        assert_eq!(inside.most(), most, "{options:?}");
    }
}

/// A store rejects an unsupported option at once, and gives the reason.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "locks in files need Linux")]
async fn stores_without_such_locks_say_so() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let files = patient(url).build().unwrap();
    let quorum = Store::quorum().client();
    for (client, options, reason) in [
        (&quorum, SHARED, "a quorum does not support read locks or semaphores"),
        (&quorum, limited(3), "a quorum does not support read locks or semaphores"),
        (&files, SHARED, "the file store does not support read locks"),
        (&files, LockOptions::new().min_hold(RENEWED), "file locks end with their process"),
    ] {
        let error = client.on("k").options(options).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
        assert!(error.to_string().contains(reason), "{error}");
        assert!(error.to_string().contains("se "), "no remedy: {error}");
    }
}

async fn several_keys_are_taken_each_as_its_template_says(store: Store) {
    let (client, other) = (store.client(), store.client());
    let (report, account) = (READ.key(&unique_key("several")), literal(&unique_key("several")));

    let guard = client.lock_all([report.clone(), account.clone()]).acquire().await.unwrap();

    let reader = other.lock(&report).try_acquire().await.unwrap();
    assert!(reader.is_some());
    assert!(other.lock(&account).shared().try_acquire().await.unwrap().is_none());
    guard.release().await.unwrap();
    assert!(other.lock(&account).try_acquire().await.unwrap().is_some());
}
