//! Servers whose messages cannot be told from replies, or do not arrive.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use testkit::{Imitation, Proxy, RedisServer, eventually, patient};

use crate::common::{LONG, LockText, queued_at};

/// Lets a client wait for a lock twice, with a reconnection in between.
async fn waiter_polls_without_a_subscription(server: &RedisServer, imitation: &Imitation) {
    let proxy = Proxy::start(imitation.address());
    let holder = patient(server.url()).lease(LONG).build().unwrap();
    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    for _ in 0..2 {
        let guard = holder.on("stock").wait(LONG).acquire().await.unwrap();
        let waiter = tokio::spawn(locks.on("stock").acquire());
        queued_at(server, "stock", 1).await;
        let places: Vec<String> = server.run(&["HVALS", "distlock:{stock}:waiters"]);
        assert!(places[0].ends_with(' '), "it names a channel: {places:?}");
        guard.release().await.unwrap();
        waiter.await.unwrap().unwrap().release().await.unwrap();
        let requests = proxy.requests();
        let subscribed: Vec<_> = requests.iter().filter(|it| it.starts_with("SUBSCRIBE")).collect();
        assert_eq!(subscribed.len(), 1, "the client remembers");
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
