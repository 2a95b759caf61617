//! A name that leads to a stalled Redis, and to another address at which nothing listens.

use std::env;

use distlock::LockClient;
use testkit::{RedisServer, eventually, free_port};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{URL, run_with_resolver};
use crate::common::{LONG, LockText, SLACK};

/// A reset during the stall would make Redis drop the releases that it has not read yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_socket_is_not_reset_because_another_address_refuses() {
    run_with_resolver("access::names::stalled::child", "redis://two.test");
}

/// The body of a child process, not a test.
#[tokio::test]
async fn child() {
    let Ok(url) = env::var(URL) else { return };
    let (server, port) = (RedisServer::start(), free_port());
    let listener = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
    let locks = LockClient::builder().url(format!("{url}:{port}")).wait(LONG);
    let locks = locks.connect_timeout(SLACK).response_timeout(SLACK).build().unwrap();
    let call = async || locks.on("k").run(|_| async {}).await.unwrap();
    let sockets = relay_during(call(), &listener, &server).await;
    let is_reset = || sockets.iter().any(|it| it.take_error().unwrap().is_some());

    eventually("an attempt to reconnect has failed", LONG, async || {
        let error = locks.on("stalled").try_acquire().await.unwrap_err();
        error.to_string().contains("could not connect")
    })
    .await;

    assert!(!is_reset(), "a socket was reset during the stall");
    relay_during(call(), &listener, &server).await;
    eventually("the silent socket is reset after the stall", LONG, async || is_reset()).await;
}

/// Relays connections to `server` until `work` ends. Returns their sockets, which are silent by then.
async fn relay_during(
    work: impl Future<Output = ()>,
    listener: &TcpListener,
    server: &RedisServer,
) -> Vec<TcpStream> {
    let (running, mut relays) = (watch::Sender::new(()), JoinSet::new());
    let accepting = async {
        loop {
            let (mut socket, mut end) = (listener.accept().await.unwrap().0, running.subscribe());
            let mut upstream = TcpStream::connect(server.address()).await.unwrap();
            relays.spawn(async move {
                tokio::select! {
                    _ = copy_bidirectional(&mut socket, &mut upstream) => None,
                    _ = end.changed() => Some(socket),
                }
            });
        }
    };
    tokio::select! {
        () = work => drop(running),
        () = accepting => {}
    }
    relays.join_all().await.into_iter().flatten().collect()
}
