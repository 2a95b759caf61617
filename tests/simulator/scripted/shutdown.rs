//! A shutdown while calls are in progress, or were dropped with an acquire in flight.

use std::future::poll_fn;
use std::pin::pin;

use distlock::{LockClient, LockKey};
use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use crate::network::{Fault, Network, Request, play};
use crate::{KEY, key, ms, seconds};

/// The driver repeats the release on its own connection, where it finds no lock yet.
#[test]
fn shutdown_waits_until_a_dropped_acquire_has_landed_and_is_released() {
    for late in [50, 150, 400, 900].map(ms) {
        play(async |network| {
            let client = network.client().await;
            network.next("acquire", Fault::Slow(late));
            let start = Instant::now();
            drop_a_call(&client);

            client.shutdown(seconds(5)).await.unwrap();

            assert!(start.elapsed() >= late, "an exit would discard the release: {late:?}");
            assert!(start.elapsed() < late + ms(100), "{:?}", start.elapsed());
            assert!(!network.is_in_use(KEY));
        });
    }
}

/// The connection is silent for a moment, and then works through other requests for two seconds.
#[test]
fn shutdown_waits_for_a_dropped_acquire_behind_a_backlog() {
    play(async |network| {
        let client = network.client().await;
        queue_requests(&network, &client, 5).await;
        network.next("acquire", Fault::Slow(ms(2_400)));
        let start = Instant::now();
        drop_a_call(&client);

        client.shutdown(seconds(5)).await.unwrap();

        assert!(start.elapsed() >= ms(2_400), "{:?}", start.elapsed());
        assert!(!network.is_in_use(KEY));
    });
}

/// The store has answered that the key is free, and the acquire may never arrive.
#[test]
fn shutdown_succeeds_soon_if_the_connection_of_a_dropped_acquire_stays_silent() {
    for deadline in [0, 500, 30_000].map(ms) {
        play(async |network| {
            let client = network.client().await;
            network.next("acquire", Fault::Slow(seconds(20)));
            let start = Instant::now();
            drop_a_call(&client);

            client.shutdown(deadline).await.unwrap();

            let limit = (deadline + ms(1_010)).min(ms(1_200));
            assert!(start.elapsed() < limit, "{deadline:?}: {:?}", start.elapsed());
        });
    }
}

/// A locked function still gets locks during a shutdown. While one of its calls waits for a held key and
/// another call connects, its task has nothing to do, and must not use a core.
#[test]
fn task_stays_idle_during_a_shutdown_while_one_call_waits_and_another_connects() {
    play(async |network| {
        let other = network.other().lock(key()).acquire().await.unwrap();
        let client = network.client().await;
        let connect_time = ms(500);
        let work = client.lock(LockKey::literal("customer")).run(async |held| {
            let mut waits = pin!(client.lock(key()).run(async |_| ()));
            tokio::select! {
                biased;
                () = network.sent(Request::Named("contend")) => {}
                ended = &mut waits => panic!("the call does not wait: {ended:?}"),
            }
            let closer = client.clone();
            let shutdown = tokio::spawn(async move { closer.shutdown(seconds(30)).await });
            held.stopping().await;
            network.delay_connections(connect_time);
            network.outage(ms(0));
            let connects = async {
                let start = Instant::now();
                client.lock(LockKey::literal("stock")).run(async |_| ()).await.unwrap();
                assert!(start.elapsed() >= connect_time, "the call did not have to connect");
                other.release().await.unwrap();
            };
            // The order matters: a poll of `waits` can wake the task only if `connects` has already
            // registered its waker again.
            let ((), waited) = tokio::join!(biased; connects, waits);
            waited.map(|()| shutdown)
        });

        let shutdown = without_spinning(work).await.unwrap().unwrap();

        shutdown.await.unwrap().unwrap();
    });
}

/// Awaits `future`, and fails if it is polled again and again while no time passes. Paused time advances
/// only when all tasks are idle, so a task that spins would otherwise hang the test.
async fn without_spinning<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let (mut polled_at, mut polls) = (Instant::now(), 0);
    poll_fn(|context| {
        let now = Instant::now();
        polls = if now == polled_at { polls + 1 } else { 1 };
        polled_at = now;
        assert!(polls < 1_000, "the task spins: it was polled {polls} times at one instant");
        future.as_mut().poll(context)
    })
    .await
}

fn drop_a_call(client: &LockClient) {
    assert!(client.lock(key()).acquire().now_or_never().is_none());
}

/// Sends `count` requests whose replies arrive 400 ms apart.
async fn queue_requests(network: &Network, client: &LockClient, count: u32) {
    for number in 1..=count {
        network.next("inspect", Fault::Slow(ms(400) * number));
        let client = client.clone();
        tokio::spawn(async move { client.holder(key()).await });
    }
    sleep(ms(1)).await;
}
