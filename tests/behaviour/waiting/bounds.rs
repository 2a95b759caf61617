//! How long a call waits, when it is refused at once, and what its error says.

use std::pin::pin;
use std::time::Duration;

use distlock::LockErrorKind;
use testkit::{Store, on_every_store, unique_key};
use tokio::time::Instant;

use crate::common::{
    ANSWERED, Inside, LONG, LockText, bound, connected, freed, literal, ms, poll_once, slack,
};

on_every_store! {
    wait_of_zero_is_a_try_lock,
    wait_is_a_hard_bound,
    timeout_says_key_owner_time_and_when_to_come_back: leases,
    timeout_on_a_lock_of_this_process_names_the_likely_self_deadlock,
    full_queue_refuses_immediately,
    max_waiters_of_zero_refuses_a_waiter_immediately,
    time_out_and_grant_at_the_same_moment_leave_nothing,
    time_out_under_contention_is_no_failure_of_the_store,
}

async fn wait_of_zero_is_a_try_lock(store: Store) {
    let key = unique_key("zero");
    let guard = store.client().on(&key).acquire().await.unwrap();
    let client = connected(&store).await;
    let start = Instant::now();

    let error = client.on(&key).wait(Duration::ZERO).acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Timeout);
    assert_eq!(error.owner(), Some(guard.owner()));
    assert!(start.elapsed() <= slack(&store), "{:?}", start.elapsed());
}

async fn wait_is_a_hard_bound(store: Store) {
    let (key, inside) = (unique_key("bound"), Inside::default());
    let _guard = store.client().on(&key).acquire().await.unwrap();
    let client = connected(&store).await;
    assert!(client.holder(literal(&key)).await.unwrap().is_some(), "connected");
    for wait in [ms(20), ms(200), ANSWERED] {
        let start = Instant::now();
        let body = async { drop(inside.enter()) };

        let outcome = client.on(&key).wait(wait).run(|_| body).await;

        let took = start.elapsed();
        let error = outcome.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
        assert!(took >= wait && took <= wait + slack(&store), "{took:?} for {wait:?}");
    }
    assert_eq!(inside.total(), 0, "no body without the lock");
}

async fn timeout_says_key_owner_time_and_when_to_come_back(store: Store) {
    let key = unique_key("timeout");
    let holder = store.builder().instance("till-3").build().unwrap();
    let guard = holder.on(&key).lease(LONG).acquire().await.unwrap();

    let error = connected(&store).await.on(&key).wait(ANSWERED).acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Timeout);
    assert_eq!(error.key(), Some(&*key));
    assert_eq!(error.owner(), Some(guard.owner()));
    assert!(error.is_retryable());
    let waited = error.waited().unwrap();
    assert!(waited >= ANSWERED && waited <= ANSWERED + slack(&store), "{waited:?}");
    let retry = error.retry_after().unwrap();
    assert!(retry >= LONG - ANSWERED - slack(&store) && retry <= LONG, "{retry:?}");
    let text = error.to_string();
    assert!(text.contains(&key) && text.contains("till-3/"), "{text}");
    assert!(!text.contains("self-deadlock"), "another process holds it: {text}");
}

async fn timeout_on_a_lock_of_this_process_names_the_likely_self_deadlock(store: Store) {
    let (key, client) = (unique_key("self"), store.client());
    let _guard = client.on(&key).acquire().await.unwrap();

    for (wait, may_be_stuck) in [(ms(0), false), (ms(50), true)] {
        let error = client.on(&key).wait(wait).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Timeout);
        assert!(error.to_string().contains("this process holds the lock"), "{error}");
        assert_eq!(error.to_string().contains("likely self-deadlock"), may_be_stuck, "{error}");
    }
}

async fn full_queue_refuses_immediately(store: Store) {
    let (key, client) = (unique_key("full"), store.client());
    let _guard = client.on(&key).acquire().await.unwrap();
    let request = || client.on(&key).wait(LONG).max_waiters(2);
    let mut first = pin!(request().acquire());
    let mut second = pin!(request().acquire());
    assert!(poll_once(first.as_mut()).await.is_pending());
    assert!(poll_once(second.as_mut()).await.is_pending());
    let start = Instant::now();

    let error = request().acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::QueueFull, "{error}");
    assert!(error.is_retryable());
    assert_eq!(error.key(), Some(&*key));
    assert!(start.elapsed() <= slack(&store), "{:?}", start.elapsed());
}

async fn max_waiters_of_zero_refuses_a_waiter_immediately(store: Store) {
    let key = unique_key("full-at-zero");
    let guard = store.client().on(&key).acquire().await.unwrap();
    let client = connected(&store).await;
    let start = Instant::now();

    let error = client.on(&key).max_waiters(0).wait(LONG).acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::QueueFull, "{error}");
    assert!(start.elapsed() <= slack(&store), "{:?}", start.elapsed());
    guard.release().await.unwrap();
    assert!(client.on(&key).max_waiters(0).acquire().await.is_ok(), "a free lock needs no queue");
}

/// The wait ends about when the lock is released, by another client and by the same one.
async fn time_out_and_grant_at_the_same_moment_leave_nothing(store: Store) {
    let key = unique_key("same-moment");
    let (other, client) = (store.client(), store.client());
    for round in 0..80_u64 {
        let holder = if round % 2 == 0 { &other } else { &client };
        let guard = holder.on(&key).acquire().await.unwrap();
        let release = async {
            tokio::time::sleep(ms(10)).await;
            guard.release().await.unwrap();
        };
        let wait = ms(8) + Duration::from_micros(round * 50);
        let waiter = client.on(&key).wait(wait).acquire();

        let (outcome, ()) = tokio::join!(waiter, release);

        match outcome {
            Ok(guard) => guard.release().await.unwrap(),
            Err(error) => assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}"),
        }
        freed(&store, &key).await;
    }
}

/// A call that times out in the middle of a hand-over reports contention, not a failed store.
async fn time_out_under_contention_is_no_failure_of_the_store(store: Store) {
    let (key, inside) = (unique_key("contended"), Inside::default());
    let clients = [connected(&store).await, connected(&store).await];
    for client in &clients {
        client.on(&key).run(|_| async {}).await.unwrap();
    }
    // A wait in which the store never answers ends without a known owner. So a real server needs a
    // longer wait, and more callers to keep the queue longer than the wait.
    let wait = bound(&store, ms(200), ANSWERED);
    let callers: usize = if store.has_paused_time() { 12 } else { 120 };
    let end = Instant::now() + ms(2_000);
    let tasks: Vec<_> = (0..callers)
        .map(|number| {
            let (client, key, inside) = (clients[number % 2].clone(), key.clone(), inside.clone());
            tokio::spawn(async move {
                while Instant::now() < end {
                    let call = client.on(&key).wait(wait).run(|_| async {
                        let _visit = inside.enter();
                        tokio::time::sleep(ms(25)).await;
                    });
                    if let Err(error) = call.await {
                        assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
                        assert!(error.owner().is_some(), "{error}");
                    }
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let least = if store.has_paused_time() { 20 } else { 5 };
    assert!(inside.total() > least, "{}", inside.total());
    assert_eq!(inside.most(), 1);
}
