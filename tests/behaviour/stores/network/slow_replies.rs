//! Replies that take longer than the default `response_timeout`: the remedy, and its price.

use std::time::Duration;

use distlock::LockClient;
use testkit::scripts::{RENEW, call_of};
use testkit::{Proxy, RedisServer, eventually, patient};
use tokio::time::{Instant, sleep, timeout};

use super::Scene;
use crate::common::{LONG, LockText, SLACK, literal, ms};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_timeout_in_the_url_keeps_a_lock_on_a_slow_store() {
    let (scene, lease) = (Scene::new(), ms(12_000));
    let url = format!("{}?response_timeout=5s", scene.proxy.url());
    let client = scene.builder().url(url).connect_timeout(LONG).wait(LONG).connect().await.unwrap();
    let guard = client.on(&scene.key).lease(lease).acquire().await.unwrap();

    scene.proxy.delay_replies(ms(1_100));

    assert!(timeout(lease + ms(500), guard.lost()).await.is_err(), "lost");
}

/// Also if the parameter is in the URLs of the nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_of_a_quorum_gets_a_quarter_of_the_response_timeout_in_the_url() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let proxies = servers.each_ref().map(|server| Proxy::start(server.address()));
    let hosts = proxies.each_ref().map(|proxy| proxy.address().to_string()).join(",");
    let nodes = proxies.each_ref().map(|proxy| format!("{}?response_timeout=16s", proxy.url()));
    let builder = || LockClient::builder().connect_timeout(LONG).wait(LONG);
    let one_url = builder().url(format!("redlock://{hosts}/?response_timeout=16s"));
    for builder in [one_url, builder().quorum(nodes)] {
        proxies.iter().for_each(Proxy::heal);
        let client = builder.connect().await.unwrap();

        proxies.iter().for_each(|proxy| proxy.delay_replies(ms(500)));
        client.holder(literal("slow")).await.unwrap();

        proxies.iter().for_each(Proxy::stall);
        let start = Instant::now();
        client.holder(literal("silent")).await.unwrap_err();
        assert!(start.elapsed() < ms(8_000) + SLACK, "{:?}", start.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn holder_on_a_replaced_primary_stops_before_the_next_one_starts() {
    assert_eq!(holders_after_a_failover("").await, 1);
}

/// The price that the manual names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn long_response_timeout_keeps_a_holder_on_a_replaced_primary() {
    assert_eq!(holders_after_a_failover("?response_timeout=30s").await, 2);
}

/// The primary freezes during a renewal, is replaced behind its address, and thaws. The holder keeps
/// its connections to that server unless it closes them itself, and gets no new ones.
///
/// Returns how many hold the lock when the new primary grants it.
async fn holders_after_a_failover(parameters: &str) -> usize {
    let (scene, replica, lease) = (Scene::new(), RedisServer::start(), Duration::from_secs(21));
    scene.server.run::<()>(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.run::<()>(&["REPLICAOF", "127.0.0.1", &scene.server.port().to_string()]);
    let builder = LockClient::builder().url(scene.proxy.url() + parameters).wait(LONG);
    let holder = builder.connect().await.unwrap();
    let guard = holder.on(&scene.key).lease(lease).acquire().await.unwrap();
    let renewal = scene.proxy.hold_next_request(&call_of(RENEW));
    eventually("it is replicated", LONG, async || replica.run(&["EXISTS", &scene.key])).await;

    eventually("a renewal is nearly due", LONG, async || guard.remaining() < lease * 3 / 4).await;
    renewal.reached().await;
    scene.server.pause();
    renewal.open();
    scene.proxy.refuse();
    replica.run::<()>(&["REPLICAOF", "NO", "ONE"]);
    sleep(lease / 3).await;
    scene.server.resume();

    let _next =
        patient(replica.url()).build().unwrap().on(&scene.key).wait(LONG).acquire().await.unwrap();
    1 + usize::from(!guard.is_lost())
}
