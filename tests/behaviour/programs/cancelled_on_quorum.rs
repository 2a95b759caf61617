//! A process cancels calls on a quorum that have just begun, shuts down and ends. No key may stay.
//!
//! The child process freezes instead of exiting, for the reason that `program_end` gives.

use distlock::LockClient;
use futures_util::FutureExt;
use futures_util::future::join_all;
use testkit::{Cluster, Orders, Process, RedisServer, eventually, unique_key};

use crate::common::{LONG, LockText, RENEWED, SOON, renews};

/// The `main` of a child process. In a normal test run it returns immediately.
#[tokio::test]
async fn child() {
    let Some(orders) = Orders::given() else { return };
    let builder = LockClient::builder().quorum(orders.text("urls").split(' '));
    let builder = builder.connect_timeout(LONG).response_timeout(LONG).lease(LONG).wait(LONG);
    let builder = if orders.text("fencing") == "true" { builder.fencing() } else { builder };
    let client = builder.connect().await.unwrap();
    // A running service has connections to every server, for its calls and for its renewals.
    let warm_up = async |_| client.on(&unique_key("warm")).lease(RENEWED).acquire().await.unwrap();
    let guards = join_all((0..CALLS).map(warm_up)).await;
    renews(&client, CALLS as u64).await;
    for guard in guards {
        guard.release().await.unwrap();
    }

    // The first acquire is sent, and the others wait for their batch.
    let call = |_| Box::pin(client.on(&unique_key("cancelled")).acquire());
    let mut calls: Vec<_> = (0..CALLS).map(call).collect();
    assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
    drop(calls);

    client.shutdown(LONG).await.unwrap();
    orders.freeze();
}

async fn assert_no_key_stays(urls: &[String], servers: &[&RedisServer], fencing: bool) {
    for _ in 0..5 {
        let orders = [("urls", urls.join(" ")), ("fencing", fencing.to_string())];
        let child = Process::start("programs::cancelled_on_quorum::child", &orders);
        child.wait_until_frozen();

        let keys = |server: &RedisServer| server.run::<Vec<String>>(&["KEYS", "cancelled*"]);
        let are_empty = async || servers.iter().all(|server| keys(server).is_empty());
        eventually("no server has a cancelled call's key", SOON, are_empty).await;
    }
}

#[tokio::test]
async fn cancelled_calls_leave_no_key_on_a_quorum_of_redis_servers() {
    let servers = [(); 3].map(|()| RedisServer::start());

    assert_no_key_stays(&servers.each_ref().map(RedisServer::url), &servers.each_ref(), false)
        .await;
}

#[tokio::test]
async fn cancelled_calls_with_fencing_leave_no_key_on_a_quorum_of_redis_servers() {
    let servers = [(); 3].map(|()| RedisServer::start());

    assert_no_key_stays(&servers.each_ref().map(RedisServer::url), &servers.each_ref(), true).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn cancelled_calls_leave_no_key_on_a_quorum_of_redis_clusters() {
    let clusters = [(); 3].map(|()| Cluster::start());
    let servers: Vec<_> = clusters.iter().flat_map(Cluster::primaries).collect();

    assert_no_key_stays(&clusters.each_ref().map(Cluster::url), &servers, false).await;
}

const CALLS: usize = 60;
