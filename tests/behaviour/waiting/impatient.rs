//! Callers that are dropped by a timeout which is shorter than their `wait`, on a key that is overloaded.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use distlock::LockClient;
use futures_util::future::join_all;
use testkit::Store;
use tokio::time::{Instant, sleep, timeout};

use crate::common::{LONG, LockText, ms};

/// Sends 1 000 transfers at random times, at 1.4 times the rate that the key can serve. Returns how many
/// were done, and how many were cut in half.
async fn transfers(instances: usize, limit: Duration) -> (u32, u32) {
    let (store, mut random) = (Store::memory(), fastrand::Rng::with_seed(7));
    let clients: Vec<_> = (0..instances).map(|_| store.client()).collect();
    let (begun, mut calls) = (Arc::new(AtomicU32::new(0)), Vec::new());
    for _ in 0..1_000 {
        let (begun, work) = (Arc::clone(&begun), ms(random.u64(15..=25)));
        let transfer = clients[random.usize(..instances)].on("account").run(async move |_| {
            begun.fetch_add(1, Ordering::SeqCst);
            sleep(work).await;
        });
        calls.push(tokio::spawn(timeout(limit, transfer)));
        sleep(ms(random.u64(..=28))).await;
    }
    let outcomes = join_all(calls).await.into_iter().map(Result::unwrap);
    let done = outcomes.flatten().map(Result::unwrap).count() as u32;
    (done, begun.load(Ordering::SeqCst) - done)
}

#[tokio::test(start_paused = true)]
async fn few_transfers_are_cut_in_half_and_most_are_done() {
    for instances in [1, 2] {
        let (done, cut) = transfers(instances, ms(2_000)).await;

        assert!(cut < 50 && done > 600, "on {instances}: {done} done, {cut} cut in half");
    }
}

/// Starts a call that works for 100 ms. Its outcome is when it got the lock, unless it is dropped at `limit`.
fn call(client: &LockClient, limit: Duration) -> impl Future<Output = Option<Instant>> + use<> {
    let call = client.on("key").wait(LONG).run(async |_| {
        let served_at = Instant::now();
        sleep(ms(100)).await;
        served_at
    });
    let call = tokio::spawn(timeout(limit, call));
    async { call.await.unwrap().ok().map(Result::unwrap) }
}

#[tokio::test(start_paused = true)]
async fn one_impatient_caller_does_not_change_the_order() {
    let (client, mut calls) = (LockClient::in_memory(), Vec::new());
    for number in 0..40 {
        // This one gets the lock after 500 ms, and is dropped while it holds it.
        calls.push(call(&client, if number == 10 { ms(550) } else { LONG }));
        sleep(ms(50)).await;
    }

    let served: Vec<_> = join_all(calls).await.into_iter().flatten().collect();

    assert_eq!(served.len(), 39);
    assert!(served.is_sorted());
}

#[tokio::test(start_paused = true)]
async fn caller_without_a_timeout_is_served_among_impatient_ones() {
    let (client, mut patient, mut others) = (LockClient::in_memory(), Vec::new(), Vec::new());
    for number in 0..400 {
        if number % 40 == 0 {
            patient.push(call(&client, ms(2_500)));
        }
        others.push(call(&client, ms(1_000)));
        sleep(ms(50)).await;
    }

    assert!(join_all(patient).await.iter().all(Option::is_some));
    assert!(join_all(others).await.iter().any(Option::is_none), "the key was not overloaded");
}
