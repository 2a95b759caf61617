//! Wake-ups that no timer repeats, or only after seconds.

use std::future::pending;

use distlock::{LockClient, LockErrorKind, LockGuard};
use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use crate::network::{Fault, Network, Request, play};
use crate::{LEASE, key, ms, seconds};

#[test]
fn try_lock_is_woken_by_the_answer_to_a_release_that_it_has_overtaken() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).acquire().await.unwrap();
        // Without an open connection, the release is left to the driver.
        network.outage(ms(0));
        network.next("release", Fault::Slow(ms(50)));
        drop(guard);

        assert!(client.lock(key()).try_acquire().await.unwrap().is_some());
    });
}

#[test]
fn try_lock_is_woken_by_the_answer_to_the_release_of_a_dropped_call() {
    play(async |network| {
        let client = network.client().await;
        let [mut dropped, mut next] = [(); 2].map(|()| Box::pin(client.lock(key()).try_acquire()));
        assert!(
            dropped.as_mut().now_or_never().is_none() && next.as_mut().now_or_never().is_none()
        );
        network.next("release", Fault::SlowReply(ms(50)));
        drop(dropped);

        assert!(next.await.unwrap().is_some());
    });
}

#[test]
fn shutdown_refuses_a_caller_whose_first_request_is_in_flight() {
    play(async |network| {
        let _held = network.other().lock(key()).acquire().await.unwrap();
        let client = network.client().await;

        let (call, shutdown) =
            tokio::join!(biased; client.lock(key()).acquire(), client.shutdown(seconds(1)));

        assert_eq!(call.unwrap_err().kind(), LockErrorKind::ShutDown);
        shutdown.unwrap();
    });
}

#[test]
fn shutdown_is_woken_when_a_contender_that_has_sent_nothing_is_given_up() {
    play(async |network| {
        let client = network.client().await;
        network.outage(LEASE);
        let mut waiter = Box::pin(client.lock(key()).acquire());
        tokio::select! {
            biased;
            outcome = &mut waiter => panic!("it does not wait: {outcome:?}"),
            () = sleep(seconds(3)) => drop(waiter),
        }
        let start = Instant::now();

        client.shutdown(LEASE).await.unwrap();

        assert!(start.elapsed() < ms(10), "{:?}", start.elapsed());
    });
}

/// The waiter expects the lock to last for its lease. The request that marks it as resting arrives late,
/// so the key still rests when the release is retried after the end of `min_hold`.
#[test]
fn waiter_is_woken_by_a_release_that_is_retried_after_min_hold() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).min_hold(seconds(3)).acquire().await.unwrap();
        let waiter = tokio::spawn(network.other().lock(key()).acquire());
        network.next("replace", Fault::Late(ms(2_500)));
        let (start, sent) = (Instant::now(), network.sent(Request::Named("replace")));

        tokio::join!(guard.release().map(Result::unwrap), sent.map(|()| network.outage(ms(3_100))));

        drop(waiter.await.unwrap().unwrap());
        assert!(start.elapsed() < seconds(6), "{:?}", start.elapsed());
    });
}

/// The first waiter is still queued when the key's lease is cut. So the store tells the second waiter to
/// give the first one time to take the key. The first one leaves, and fails to pass its wake-up on.
#[test]
fn waiter_gets_a_cut_key_when_it_is_free_though_the_waiter_ahead_has_left() {
    play(async |network| {
        let (client, leaving) = (network.client().await, network.client().await);
        client.lock(key()).name("sale").run(async |_| ()).await.unwrap();
        let holder = tokio::spawn(client.lock(key()).name("sale").run(|_| pending::<()>()));
        sleep(ms(10)).await;
        let first = tokio::spawn(leaving.lock(key()).acquire());
        sleep(ms(10)).await;
        let second = tokio::spawn(network.other().lock(key()).acquire());
        sleep(ms(10)).await;

        network.next("release", Fault::Slow(ms(50)));
        first.abort();
        sleep(ms(10)).await;
        assert!(!second.is_finished());
        holder.abort();
        network.sent(Request::Named("wake")).await;
        network.next("wake", Fault::Unsent);

        let start = Instant::now();
        drop(second.await.unwrap().unwrap());
        assert!(start.elapsed() < ms(200), "{:?}", start.elapsed());
    });
}

#[test]
fn waiter_that_leaves_wakes_the_next_though_its_connection_ends_after_the_release() {
    play(async |network| {
        let client = network.client().await;
        let _held = leave_as_next_in_line(&network, &client).await;

        sleep(ms(100)).await;

        assert!(network.requests().ends_with(&["release", "wake"]), "{:?}", network.requests());
    });
}

#[test]
fn shutdown_does_not_wait_for_a_connection_that_only_a_wake_up_needs() {
    play(async |network| {
        let client = network.client().await;
        let _held = leave_as_next_in_line(&network, &client).await;
        network.delay_connections(LEASE);

        client.shutdown(seconds(1)).await.unwrap();
    });
}

/// Drops a waiter of `client` that the store has notified as next in line, so it owes a wake-up to the
/// waiters behind it. Its connection will end right after its release. Returns the holder's guard.
async fn leave_as_next_in_line(network: &Network, client: &LockClient) -> LockGuard {
    let held = network.other().lock(key()).acquire().await.unwrap();
    let first = tokio::spawn(network.client().await.lock(key()).acquire());
    sleep(ms(100)).await;
    let second = tokio::spawn(client.lock(key()).acquire());
    sleep(ms(100)).await;
    drop(held);
    let held = first.await.unwrap().unwrap();
    network.next("release", Fault::CutAfterReply);
    second.abort();
    assert!(second.await.unwrap_err().is_cancelled());
    held
}
