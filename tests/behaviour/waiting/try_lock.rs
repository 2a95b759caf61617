//! A single try is not busy if nobody has the lock.

use std::time::Duration;

use distlock::{LockClient, LockError, LockErrorKind, LockRequest, distributed_lock};
use futures_util::future::join_all;
use testkit::scripts::{RELEASE, call_of};
use testkit::{Proxy, RedisServer, acquire_command, eventually, patient};

use super::outage::{Scene, assert_kind, on_servers, runs_unlocked};
use crate::common::{ANSWERED, LONG, LockText, literal, ms};

on_servers!(try_whose_connections_are_reset_does_not_skip: redis quorum postgres mysql etcd);

#[distributed_lock(key = literal(key), client = client, wait = "0s", lease = LONG, if_busy = Ok(false))]
async fn runs(client: LockClient, key: &str) -> Result<bool, LockError> {
    Ok(true)
}

#[track_caller]
fn assert_retryable(error: &LockError) {
    assert_eq!((error.kind(), error.is_retryable()), (LockErrorKind::Backend, true), "{error}");
}

async fn try_whose_connections_are_reset_does_not_skip(scene: Scene) {
    for key in ["a", "b", "c", "d", "e"] {
        let client = scene.connected(LONG).await;
        // Not for ever: some stores need several round trips to take a lock.
        scene.proxies.iter().for_each(|proxy| proxy.delay_replies(ms(200)));
        let call = tokio::spawn(runs(client, key));
        eventually("the store has granted it", LONG, async || {
            call.is_finished() || scene.direct.holder(literal(key)).await.unwrap().is_some()
        })
        .await;

        scene.proxies.iter().for_each(Proxy::reset);
        scene.proxies.iter().for_each(Proxy::heal);

        match call.await.unwrap() {
            Ok(has_run) => assert!(has_run),
            Err(error) => assert_retryable(&error),
        }
    }
}

/// A client of a server that takes locks, but fails each release.
async fn unable_to_release(proxy: &Proxy) -> LockClient {
    let client = patient(proxy.url()).wait(LONG).lease(10 * LONG).connect().await.unwrap();
    client.on("warm").run(|_| async {}).await.unwrap();
    proxy.answer_all(&call_of(RELEASE), "-BUSY script");
    client
}

#[tokio::test]
async fn own_try_that_cannot_be_released_is_an_error_of_the_store() {
    let requests: [fn(&LockClient) -> LockRequest; 4] = [
        |client| client.on("a").wait(Duration::ZERO),
        |client| client.on("a").min_hold(LONG),
        |client| client.on("a").max_waiters(0),
        |client| client.lock_all(["a", "b"].map(literal)).wait(Duration::ZERO),
    ];
    for request in requests {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.address());
        let client = unable_to_release(&proxy).await;
        proxy.cut_at_next_reply(acquire_command());

        let error = request(&client).acquire().await.unwrap_err();

        assert_retryable(&error);
        assert!(error.to_string().contains("nobody holds"), "{error}");
    }
}

#[tokio::test]
async fn lock_whose_release_is_owed_is_not_busy() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = unable_to_release(&proxy).await;
    drop(client.on("a").acquire().await.unwrap());

    assert_retryable(&client.on("a").try_acquire().await.unwrap_err());
    let error = client.on("a").wait(ANSWERED).acquire().await.unwrap_err();
    assert!(!error.is_busy(), "{error}");
}

/// A client of a quorum, and its proxy for each node.
async fn instance(nodes: &[RedisServer; 3]) -> (LockClient, [Proxy; 3]) {
    let proxies = nodes.each_ref().map(|node| Proxy::start(node.address()));
    let hosts = proxies.each_ref().map(|proxy| proxy.address().to_string()).join(",");
    let builder = patient(format!("redlock://{hosts}")).response_timeout(LONG).wait(LONG);
    let client = builder.lease(LONG).connect().await.unwrap();
    eventually("it asks every node", LONG, async || {
        client.on("warm").run(|_| async {}).await.unwrap();
        proxies.iter().all(|proxy| tries(proxy, "warm") > 0)
    })
    .await;
    (client, proxies)
}

fn tries(proxy: &Proxy, key: &str) -> usize {
    proxy.requests().iter().filter(|it| it.contains(&format!(" {key} "))).count()
}

#[tokio::test]
async fn instances_that_split_a_quorum_do_not_all_skip() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    let instances = [instance(&nodes).await, instance(&nodes).await, instance(&nodes).await];
    for (nearest, (_, proxies)) in instances.iter().enumerate() {
        proxies.iter().for_each(|proxy| proxy.delay_requests(ms(20)));
        proxies[nearest].heal();
    }
    let mut served = 0;

    for round in 0..10 {
        let tries = instances.iter().map(|(client, _)| {
            let request = client.on(&format!("round:{round}"));
            if round % 2 == 0 { request } else { request.fencing() }.try_acquire()
        });
        let outcomes = join_all(tries).await;

        assert!(!outcomes.iter().all(|it| matches!(it, Ok(None))), "all skip in round {round}");
        outcomes.iter().filter_map(|it| it.as_ref().err()).for_each(assert_retryable);
        served += outcomes.iter().flatten().flatten().count();
    }

    // The pauses are random, so a split may last.
    assert!((8..=10).contains(&served), "{served}");
}

#[tokio::test]
async fn split_that_lasts_is_an_error_and_no_outage() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    let (client, proxies) = instance(&nodes).await;
    for (node, owner) in nodes.iter().zip(["one/1", "other/1"]) {
        node.run::<()>(&["SET", "a", owner, "EX", "600"]);
    }
    // The round is lost before the free node has answered.
    proxies[2].delay_replies(ms(10));

    assert_retryable(&client.on("a").try_acquire().await.unwrap_err());
    assert_kind(runs_unlocked(&client, "a", Duration::ZERO).await, LockErrorKind::Backend);
}

#[tokio::test]
async fn waiter_that_meets_a_split_does_not_wait_for_a_silent_node() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    let (client, proxies) = instance(&nodes).await;
    proxies[2].stall();
    for (key, request) in [("a", client.on("a")), ("b", client.on("b").fencing())] {
        for (node, rival) in nodes.iter().zip(["one", "other"]) {
            node.run::<()>(&["SET", key, &format!("{rival}/{}", "0".repeat(32)), "EX", "600"]);
        }

        let error = request.wait(ANSWERED).acquire().await.unwrap_err();

        assert!(error.is_busy(), "{error}");
    }
}

#[tokio::test]
async fn holder_of_a_bare_majority_refuses_in_one_request_also_with_a_node_down() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    let (client, proxies) = instance(&nodes).await;
    let owner = format!("other/{}", "0".repeat(32));
    let keys = ["all:up", "one:down"];
    for key in keys {
        nodes[..2].iter().for_each(|node| node.run::<()>(&["SET", key, &owner, "EX", "600"]));
    }

    assert!(client.on(keys[0]).try_acquire().await.unwrap().is_none());
    nodes[1].kill();
    assert!(client.on(keys[1]).try_acquire().await.unwrap().is_none());

    assert_eq!(keys.map(|key| tries(&proxies[0], key)), [1, 1]);
}
