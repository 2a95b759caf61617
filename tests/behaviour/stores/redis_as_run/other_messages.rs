//! Servers whose messages cannot be told from replies, or do not arrive.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use testkit::{Imitation, Proxy, RedisServer, eventually, patient};

use super::{in_front_of_node, serve_all_slots};
use crate::common::{LONG, LockText, queued_at};

/// Lets a client wait for a lock twice, with a reconnection in between.
async fn waiter_polls_without_a_subscription(server: &RedisServer, imitation: &Imitation) {
    let proxy = Proxy::start(imitation.address());
    let holder = patient(server.url()).lease(LONG).build().unwrap();
    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    for round in 0..2 {
        let guard = holder.on("stock").wait(LONG).acquire().await.unwrap();
        let waiter = tokio::spawn(locks.on("stock").acquire());
        queued_at(server, "stock", 1).await;
        let places: Vec<String> = server.run(&["HVALS", "distlock:{stock}:waiters"]);
        assert!(places[0].ends_with(' '), "it names a channel: {places:?}");
        guard.release().await.unwrap();
        waiter.await.unwrap().unwrap().release().await.unwrap();
        let requests = proxy.requests();
        // Only a subscriber's first `SUBSCRIBE` names the channel for all clients.
        let is_first = |it: &&String| it.starts_with("SUBSCRIBE") && it.ends_with(":all");
        let subscribed: Vec<_> = requests.iter().filter(is_first).collect();
        assert_eq!(subscribed.len(), round + 1, "each listening connection probes once");
        let channel = subscribed[0].split(' ').nth(1).unwrap();
        eventually("the subscription ends", LONG, async || {
            server.run::<Vec<String>>(&["PUBSUB", "CHANNELS", channel]).is_empty()
        })
        .await;
        proxy.cut();
    }
}

fn is_message(frame: &str) -> bool {
    frame.starts_with(">3\r\n$7\r\nmessage")
}

/// As on Kvrocks.
#[tokio::test]
async fn waiter_polls_where_messages_come_as_arrays() {
    let server = RedisServer::start();
    let imitation = Imitation::of_replies(server.address(), |frame| {
        if is_message(&frame) { frame.replacen('>', "*", 1) } else { frame }
    });
    waiter_polls_without_a_subscription(&server, &imitation).await;
}

#[tokio::test]
async fn waiter_polls_where_messages_do_not_come() {
    let server = RedisServer::start();
    let imitation = Imitation::of_replies(server.address(), |frame| {
        if is_message(&frame) { String::new() } else { frame }
    });
    waiter_polls_without_a_subscription(&server, &imitation).await;
}

#[tokio::test]
async fn waiter_polls_where_scripts_cannot_publish() {
    let server = RedisServer::start();
    let body = "if ... == 'PUBLISH' then return real('ECHO') end return real(...)";
    let imitation = Imitation::of_calls_in_scripts(server.address(), body);
    waiter_polls_without_a_subscription(&server, &imitation).await;
}

/// Lets a client of `url` wait, calls `mend`, and ends all connections. Its waiter must then listen.
async fn waiter_listens_after(mend: impl FnOnce(), url: &str, server: &RedisServer) {
    let locks = patient(url).wait(2 * LONG).connect().await.unwrap();
    server.run::<()>(&["SET", "stock", "another program", "PX", "600000"]);
    let waiter = tokio::spawn(locks.on("stock").acquire());
    let listens = async || {
        let places: Vec<String> = server.run(&["HVALS", "distlock:{stock}:waiters"]);
        places.iter().any(|place| !place.ends_with(' '))
    };
    queued_at(server, "stock", 1).await;
    assert!(!listens().await);

    mend();
    end_connections(server);

    eventually("the waiter names a channel", LONG, listens).await;
    waiter.abort();
}

fn end_connections(server: &RedisServer) {
    for kind in ["pubsub", "normal"] {
        server.run::<()>(&["CLIENT", "KILL", "TYPE", kind]);
    }
}

/// Answers the probes with `reply`, until the function is called that it returns.
fn failing_probes(server: &RedisServer, reply: &'static str) -> (Imitation, impl FnOnce()) {
    let is_mended = Arc::new(AtomicBool::new(false));
    let passes = Arc::clone(&is_mended);
    let imitation = Imitation::of_requests(server.address(), move |words| {
        let is_probe = words[0] == "EVAL" && words[1].contains("'probe");
        (is_probe && !passes.load(Ordering::SeqCst)).then(|| reply.to_owned())
    });
    (imitation, move || is_mended.store(true, Ordering::SeqCst))
}

#[tokio::test]
async fn next_connection_probes_again() {
    for reply in [":0", "-ERR Connection refused"] {
        let server = RedisServer::start();
        let (imitation, mend) = failing_probes(&server, reply);
        waiter_listens_after(mend, &imitation.url(), &server).await;
    }
}

#[tokio::test]
async fn next_connection_to_a_cluster_probes_again() {
    let node = RedisServer::with_arguments(&["--cluster-enabled", "yes"]);
    serve_all_slots(&node).await;
    let (imitation, mend) = failing_probes(&node, ":0");
    let url = format!("redis-cluster://{}", in_front_of_node(&node, &imitation).address());
    waiter_listens_after(mend, &url, &node).await;
}

#[tokio::test]
async fn next_connection_uses_a_late_permission_to_publish() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "-publish"]);
    let mend = || server.run::<()>(&["ACL", "SETUSER", "default", "+publish"]);
    waiter_listens_after(mend, &server.url(), &server).await;
}

#[tokio::test]
async fn next_connection_uses_a_late_permission_for_patterns() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "-psubscribe"]);
    let locks = patient(format!("redisson+{}", server.url())).wait(LONG).connect().await.unwrap();
    let guard = locks.on("stock").acquire().await.unwrap();

    server.run::<()>(&["ACL", "SETUSER", "default", "+psubscribe"]);
    end_connections(&server);

    eventually("it subscribes", LONG, async || server.run(&["PUBSUB", "NUMPAT"])).await;
    drop(guard);
}

/// A stray frame gives the null of a free lock to the next acquire, whose lock is held.
#[tokio::test]
async fn unexpected_reply_ends_its_connection_and_grants_nothing() {
    let server = RedisServer::start();
    let strays = Arc::new(AtomicBool::new(false));
    let is_due = Arc::clone(&strays);
    let imitation = Imitation::of_replies(server.address(), move |frame| {
        let is_due = frame == "_\r\n" && is_due.swap(false, Ordering::SeqCst);
        if is_due { format!("*1\r\n+stray\r\n{frame}") } else { frame }
    });
    let locks = patient(imitation.url()).lease(LONG).connect().await.unwrap();
    let holder = patient(server.url()).lease(LONG).build().unwrap();
    let guard = holder.on("held").acquire().await.unwrap();
    strays.store(true, Ordering::SeqCst);

    let (free, held) = tokio::join!(
        biased;
        locks.on("free").retry_errors(LONG).try_acquire(),
        locks.on("held").retry_errors(LONG).try_acquire()
    );

    // Both count as unanswered, and are asked again on a new connection.
    assert!(!strays.load(Ordering::SeqCst));
    assert!(held.unwrap().is_none(), "a held lock was granted");
    free.unwrap().unwrap().release().await.unwrap();
    assert!(!server.run::<bool>(&["EXISTS", "free"]));
    guard.release().await.unwrap();
}
