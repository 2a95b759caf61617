//! A store that is slow but steady is available, and a dead connection costs one timeout.

use std::time::Duration;

use distlock::{LockClient, LockErrorKind};
use futures_util::future::join_all;
use testkit::Proxy;
use tokio::time::{Instant, sleep};

use super::outage::{Scene, assert_kind, on_servers, runs_unlocked};
use crate::common::{LONG, LockText, RENEWED, literal, ms, renews};

on_servers!(queue_of_our_own_requests_is_no_outage: redis quorum postgres mysql etcd zookeeper);
on_servers!(queue_of_abandoned_requests_is_no_outage: redis postgres mysql);
on_servers!(batch_that_outlasts_the_timeout_is_no_outage: postgres);
on_servers!(renewals_do_not_queue_behind_a_burst_of_releases: postgres);
on_servers!(connections_that_died_together_cost_one_timeout: redis postgres mysql etcd);

const TIMEOUT: Duration = ms(4_000);

/// Far more requests than the slow network carries within a timeout.
const BURST: usize = 600;

/// Slows the network down for two timeouts.
async fn slow_spell(scene: &Scene) {
    // The databases answer only whole batches, which are large.
    let bytes_per_second = match scene.store {
        "mysql" => 30_000,
        "postgres" => 15_000,
        _ => 5_000,
    };
    scene.proxies.iter().for_each(|proxy| proxy.throttle(bytes_per_second));
    sleep(2 * TIMEOUT).await;
    scene.proxies.iter().for_each(Proxy::heal);
}

/// Makes a call for each of many free keys at once, and returns how many got theirs.
async fn burst(client: &LockClient, wait: Duration) -> usize {
    let call = |at| client.on(&format!("free:{at}")).wait(wait).lease(LONG).run(|_| async {});
    join_all((0..BURST).map(call)).await.iter().flatten().count()
}

/// Tries for a held key when the burst is in the queue.
async fn try_behind_the_burst(client: &LockClient, scene: &Scene) {
    sleep(ms(500)).await;
    let outcome = runs_unlocked(client, "held", Duration::ZERO).await;
    if scene.store == "quorum" {
        // Its nodes have little time for a reply, so that one of them cannot fall far behind.
        assert!(outcome.is_err(), "the body ran beside the holder");
    } else {
        assert_kind(outcome, LockErrorKind::Timeout);
    }
}

async fn queue_of_our_own_requests_is_no_outage(scene: Scene) {
    let _held = scene.direct.on("held").lease(LONG).acquire().await.unwrap();
    let client = scene.connected(TIMEOUT).await;
    let connections = scene.proxies[0].connections();

    let ((), served, ()) = tokio::join!(
        biased;
        slow_spell(&scene),
        burst(&client, LONG),
        try_behind_the_burst(&client, &scene),
    );

    assert_eq!(served, BURST);
    if scene.store != "quorum" {
        assert_eq!(scene.proxies[0].connections(), connections, "a connection was replaced");
    }
}

/// Nobody waits for the replies that keep arriving.
async fn queue_of_abandoned_requests_is_no_outage(scene: Scene) {
    let _held = scene.direct.on("held").lease(LONG).acquire().await.unwrap();
    let client = scene.connected(TIMEOUT).await;
    let connections = scene.proxies[0].connections();

    tokio::join!(
        biased;
        slow_spell(&scene),
        burst(&client, ms(300)),
        try_behind_the_burst(&client, &scene),
    );

    assert_eq!(scene.proxies[0].connections(), connections, "a connection was replaced");
}

/// The network carries many single acquires within a timeout, but not one batch of them.
async fn batch_that_outlasts_the_timeout_is_no_outage(scene: Scene) {
    let keys: Vec<_> = (0..64).map(|at| format!("held:{at}:{}", "x".repeat(100))).collect();
    let held = scene.direct.lock_all(keys.iter().map(|key| literal(key))).lease(10 * LONG);
    let _held = held.acquire().await.unwrap();
    let client = scene.connected(TIMEOUT).await;
    scene.proxies[0].throttle(3_000);

    let tries = join_all(keys.iter().map(|key| runs_unlocked(&client, key, Duration::ZERO)));

    for outcome in tries.await {
        assert_kind(outcome, LockErrorKind::Timeout);
    }
}

/// The releases take half a minute, and each is a request of its own.
async fn renewals_do_not_queue_behind_a_burst_of_releases(scene: Scene) {
    let client = scene.connected(TIMEOUT).await;
    let keys = (0..3 * BURST).map(|at| literal(&format!("item:{at}")));
    let cart = client.lock_all(keys).lease(10 * LONG).acquire().await.unwrap();
    let own = client.on("own").lease(3 * RENEWED).acquire().await.unwrap();
    scene.proxies[0].throttle(6_000);

    drop(cart);

    tokio::select! {
        () = renews(&client, 2) => {}
        error = own.lost() => panic!("{error:?}"),
    }
}

/// As when a firewall has forgotten them. New connections work.
async fn connections_that_died_together_cost_one_timeout(scene: Scene) {
    let _held = scene.direct.on("held").lease(LONG).acquire().await.unwrap();
    let client = scene.connected(TIMEOUT).await;
    scene.proxies[0].blackhole();
    scene.proxies[0].heal();
    let (start, less_than_two) = (Instant::now(), 2 * TIMEOUT - ms(500));
    let free = async {
        client.on("free").run(|_| async {}).await.unwrap();
        start.elapsed()
    };

    let (took, of_held) = tokio::join!(free, runs_unlocked(&client, "held", less_than_two));

    assert!(took < less_than_two, "{took:?}");
    assert_kind(of_held, LockErrorKind::Timeout);
}
