//! A shutdown after a call was dropped while its acquire was on its way.

use distlock::LockClient;
use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use crate::network::{Fault, Network, play};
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
