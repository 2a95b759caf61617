//! The subscriber opens and ends together with the driver's connection, on the same server.

use std::thread;

use testkit::{Imitation, Proxy, RedisServer, eventually, free_port, patient};

use super::balancer::{self, Route};
use super::{HOUR, Waiter, has_subscribers, served_waiter, subscribers};
use crate::common::{LONG, LockText, SOON, ms};

/// One socket after the other would take more round trips than a short lease has left.
#[tokio::test]
async fn subscriber_does_not_wait_for_the_greeting_of_the_first_socket() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    let _guard = locks.on("stock").lease(HOUR).acquire().await.unwrap();
    let greeting = proxy.hold_next_reply("SCRIPT LOAD");

    assert_eq!(server.run::<usize>(&["CLIENT", "KILL", "TYPE", "pubsub"]), 1);

    greeting.reached().await;
    eventually("it subscribes meanwhile", SOON, async || subscribers(&server) == 1).await;
}

#[tokio::test]
async fn connect_waits_for_a_slow_subscription() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.delay_next_request("SUBSCRIBE", ms(500));

    let _locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();

    assert_eq!(subscribers(&server), 1);
}

#[tokio::test]
async fn subscriber_ends_with_the_first_socket() {
    let server = RedisServer::start();
    let _locks = patient(server.url()).wait(LONG).connect().await.unwrap();
    assert_eq!(subscribers(&server), 1);

    server.run::<()>(&["CLIENT", "KILL", "TYPE", "normal"]);

    has_subscribers(&server, 0).await;
}

#[tokio::test]
async fn subscriber_that_is_slower_than_the_first_socket_passes_the_probe() {
    let server = RedisServer::start();
    let slow = Imitation::of_subscribed_connections(server.address(), |frame| {
        thread::sleep(ms(400));
        frame
    });

    let locks = patient(slow.url()).wait(LONG).connect().await.unwrap();

    assert_eq!(served_waiter(&locks, &server).await, Waiter::Listens);
}

#[tokio::test]
async fn both_sockets_find_the_primary_behind_a_round_robin() {
    let (primary, replica) = (RedisServer::start(), replica());
    let [good, bad] = [&primary, &replica].map(|it| Route::To(it.address()));
    for round in [vec![good, bad], vec![bad, good], vec![good, good, bad], vec![good, bad, bad]] {
        let mut routes = round.clone().into_iter().cycle();
        let url = balancer::start(move |_| routes.next().unwrap()).await;

        let locks = patient(url).wait(LONG).connect().await.unwrap();

        assert_eq!(served_waiter(&locks, &primary).await, Waiter::Listens, "{round:?}");
    }
}

/// The primary would not count that subscriber, so its releases would skip a waiter that listens.
#[tokio::test]
async fn waiter_polls_if_the_subscriber_reaches_only_replicas() {
    let primary = RedisServer::with_arguments(&["--repl-diskless-sync-delay", "0"]);
    let replica = replica();
    replica.run::<()>(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    eventually("the replica gets the primary's writes and messages", LONG, async || {
        primary.run::<()>(&["INCR", "written"]);
        let copied = replica.try_run::<u64>(&["GET", "written"]).ok();
        copied == Some(primary.run(&["GET", "written"]))
    })
    .await;
    let [good, bad] = [&primary, &replica].map(|it| Route::To(it.address()));
    let url = balancer::start(move |open| if open < 2 { good } else { bad }).await;

    let locks = patient(url).wait(LONG).connect().await.unwrap();

    assert_eq!(served_waiter(&locks, &primary).await, Waiter::Polls);
}

fn replica() -> RedisServer {
    RedisServer::with_arguments(&["--replicaof", "127.0.0.1", &free_port().to_string()])
}
