//! A server or a proxy has room for the driver's first socket, but not for a further one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use redis::{Connection, FromRedisValue, InfoDict};
use testkit::{Proxy, RedisServer, eventually, patient, ran_in_own_process, woken_within};

use super::balancer::{self, Route};
use super::{HOUR, Setup, Waiter, has_subscribers, served_waiter};
use crate::access::tls::{Authority, TlsServer};
use crate::common::{ANSWERED, LONG, LockText, WOKEN, queued_at, unpolled};
use crate::logged;

#[tokio::test]
async fn waiter_polls_however_the_subscriber_is_turned_away() {
    let server = RedisServer::start();
    let admitted = Route::To(server.address());
    for full in [Route::Closed, Route::Silent, Route::Refused("-ERR too many connections\r\n")] {
        let url = balancer::start(move |open| if open < 2 { admitted } else { full }).await;

        let locks = patient(url).connect_timeout(ANSWERED).wait(LONG).connect().await.unwrap();

        assert_eq!(served_waiter(&locks, &server).await, Waiter::Polls, "{full:?}");
    }
}

/// With TLS, Redis closes the socket without saying why.
#[tokio::test]
async fn warning_at_maxclients_names_the_limit_and_no_permission() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let authority = Authority::new("ours");
    let tls = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "no");
    let mut admin = Admin::of(&tls.server);
    admin.run::<()>(&["CONFIG", "SET", "maxclients", "3"]);
    admin.run::<()>(&["SET", "stock", "another program", "EX", "3600"]);
    let builder = patient(tls.url()).tls_root_cert(authority.pem()).wait(LONG);
    let locks = builder.connect().await.unwrap();

    let waiter = tokio::spawn(locks.on("stock").run(async |_| ()));
    eventually("it waits", LONG, async || admin.run(&["EXISTS", "distlock:{stock}:queue"])).await;
    admin.run::<()>(&["DEL", "stock"]);

    waiter.await.unwrap().unwrap();
    eventually("a warning", LONG, async || !logged::warnings().is_empty()).await;
    let lines = logged::warnings();
    assert!(matches!(&lines[..], [line] if line.contains("limit on connections")), "{lines:?}");
    assert_eq!(logged::about("distlock:*"), [""; 0]);
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn subscriber_opens_once_there_is_room_for_one_more_socket() {
    let server = RedisServer::start();
    let (admitted, room) = (Route::To(server.address()), Arc::new(AtomicUsize::new(3)));
    let limit = Arc::clone(&room);
    let route =
        move |open| if open < limit.load(Ordering::SeqCst) { admitted } else { Route::Closed };
    let locks = patient(balancer::start(route).await).wait(LONG).connect().await.unwrap();
    let guard = locks.on("stock").lease(HOUR).acquire().await.unwrap();
    room.store(2, Ordering::SeqCst);
    server.run::<()>(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    eventually("waiters poll", LONG, async || {
        served_waiter(&locks, &server).await == Waiter::Polls
    })
    .await;

    room.store(3, Ordering::SeqCst);

    has_subscribers(&server, 1).await;
    let viewer = patient(server.url()).wait(LONG).connect().await.unwrap();
    eventually("the holder answers the viewer", LONG, async || {
        viewer.survey("stock").once().await.unwrap().locks[0].state.to_string() == "held"
    })
    .await;
    eventually("waiters listen", LONG, async || {
        served_waiter(&locks, &server).await == Waiter::Listens
    })
    .await;
    guard.check().unwrap();
}

/// The driver's channel to the quorum stays open while its nodes reconnect one by one.
#[tokio::test]
async fn waiter_of_a_quorum_polls_after_its_nodes_have_lost_their_subscribers() {
    let Setup { url, servers, .. } = Setup::start("redlock", &[]).await;
    let proxies: Vec<_> = servers.iter().map(|it| Proxy::start(it.address())).collect();
    let hosts: Vec<_> = proxies.iter().map(|it| it.address().to_string()).collect();
    let locks = unpolled(patient(format!("redlock://{}", hosts.join(","))).wait(LONG));
    let _keeps_reconnecting = locks.on("other").lease(3 * ANSWERED).acquire().await.unwrap();
    for (server, proxy) in servers.iter().zip(&proxies) {
        has_subscribers(server, 1).await;
        proxy.answer_all("SUBSCRIBE", "-ERR too many subscribers");
        let before = proxy.requests().len();
        proxy.cut();
        eventually("the node gets a renewal again", LONG, async || {
            proxy.requests()[before..].iter().any(|it| it.contains(" other "))
        })
        .await;
    }
    let guard = unpolled(patient(url).wait(LONG)).on("stock").acquire().await.unwrap();
    let waiter = tokio::spawn(locks.on("stock").run(async |_| ()));
    queued_at(&servers[0], "stock", 1).await;

    guard.release().await.unwrap();

    woken_within(WOKEN, waiter).await.expect("it polls").unwrap().unwrap();
}

#[tokio::test]
async fn waiter_of_a_cluster_polls_without_a_connection_for_sharded_channels() {
    waiter_polls_on_a_full_node("redis-cluster").await;
}

#[tokio::test]
async fn redisson_waiter_of_a_cluster_polls_without_a_connection_for_sharded_channels() {
    waiter_polls_on_a_full_node("redisson+redis-cluster").await;
}

async fn waiter_polls_on_a_full_node(scheme: &str) {
    let setup = Setup::start(scheme, &[]).await;
    let connect = || patient(&setup.url).__poll_interval(LONG).lease(HOUR).wait(LONG).connect();
    let (holder, locks) = (connect().await.unwrap(), connect().await.unwrap());
    let mut admin = Admin::of(&setup.servers[0]);
    admin.run::<()>(&["CONFIG", "SET", "maxclients", "1"]);
    // A subscriber has two channels. The other subscribed connections are for sharded channels.
    let subscribed: String = admin.run(&["CLIENT", "LIST", "TYPE", "pubsub"]);
    for line in subscribed.lines().filter(|it| !it.contains(" sub=2 ")) {
        admin.run::<()>(&["CLIENT", "KILL", "ID", line.split(['=', ' ']).nth(1).unwrap()]);
    }
    let guard = holder.on("stock").acquire().await.unwrap();
    let before = admin.scripts();

    let waiter = tokio::spawn(locks.on("stock").run(async |_| ()));
    eventually("it polls", WOKEN, async || admin.scripts() > before + 6).await;
    guard.release().await.unwrap();

    woken_within(WOKEN, waiter).await.expect("it polls").unwrap().unwrap();
    let stats: InfoDict = admin.run(&["INFO", "stats"]);
    let rejected: usize = stats.get("rejected_connections").unwrap();
    assert!((1..=2).contains(&rejected), "{rejected} attempts: it must not dial at each poll");
}

/// A connection for the test itself, which stays open when the server takes no new ones.
struct Admin(Connection);

impl Admin {
    fn of(server: &RedisServer) -> Self {
        Self(redis::Client::open(server.url()).unwrap().get_connection().unwrap())
    }

    fn run<T: FromRedisValue>(&mut self, words: &[&str]) -> T {
        redis::cmd(words[0]).arg(&words[1..]).query(&mut self.0).unwrap()
    }

    /// How many scripts were called so far.
    fn scripts(&mut self) -> usize {
        let stats: InfoDict = self.run(&["INFO", "commandstats"]);
        let calls: String = stats.get("cmdstat_evalsha").unwrap();
        calls.split(['=', ',']).nth(1).unwrap().parse().unwrap()
    }
}

/// In Redisson's format, one command subscribes to releases, and a second to distlock's own messages.
#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn redisson_client_subscribes_again_if_only_its_second_command_has_failed() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.answer_next("SUBSCRIBE", "-OOM command not allowed");

    let _locks = patient(format!("redisson+{}", proxy.url())).wait(LONG).connect().await.unwrap();

    has_subscribers(&server, 1).await;
}
