//! Passwords, and what a user may do.

use distlock::{LockClient, LockErrorKind};
use testkit::{RedisServer, patient};
use tokio::time::Instant;

use super::{builder, run};
use crate::common::{LONG, LockText, SOON, WOKEN, ms, queued_at, unpolled};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_password_fails_the_call_immediately() {
    let server = RedisServer::with_arguments(&["--requirepass", "secret"]);
    let url = |password: &str| format!("redis://:{password}@{}/", server.address());
    for url in [server.url(), url("wrong")] {
        let start = Instant::now();
        let builder = || patient(&url).wait(LONG);
        let connected = builder().connect().await.unwrap_err();
        let acquired = builder().build().unwrap().on("password").acquire().await.unwrap_err();
        for error in [connected, acquired] {
            assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
            assert!(error.to_string().contains("password"), "{error}");
            assert!(!error.to_string().contains("wrong@"), "it is not printed: {error}");
        }
        assert!(start.elapsed() < SOON, "nobody waits for it: {:?}", start.elapsed());
    }
    let client = LockClient::connect(&url("secret")).await.unwrap();
    client.on("password").acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_password_fails_calls_without_a_retry_storm_and_is_recovered_from() {
    let server = RedisServer::start();
    let client = builder(&server).build().unwrap();
    let guard = client.on("changed").lease(ms(1_500)).acquire().await.unwrap();
    // A connection that was open before stays signed in.
    let mut admin = server.connection().await;
    let mut command = redis::cmd("CONFIG");
    command.arg(&["SET", "requirepass", "new"]).exec_async(&mut admin).await.unwrap();
    let mut killer = admin.clone();
    let mut stats = async || -> i64 {
        let info: String = redis::cmd("INFO").arg("stats").query_async(&mut admin).await.unwrap();
        let line = info.lines().find(|line| line.starts_with("total_connections_received:"));
        line.unwrap().split(':').nth(1).unwrap().trim().parse().unwrap()
    };
    // This order also catches a connection that subscribes between the two commands.
    for kind in ["normal", "pubsub"] {
        let mut kill = redis::cmd("CLIENT");
        kill.arg(&["KILL", "TYPE", kind, "SKIPME", "yes"]);
        kill.exec_async(&mut killer).await.unwrap();
    }
    let before = stats().await;
    let start = Instant::now();

    let error = client.on("other").wait(LONG).acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
    guard.lost().await;
    tokio::time::sleep(ms(300)).await;
    let connections = stats().await - before;
    assert!(connections < 40, "{connections} connections in {:?}", start.elapsed());

    let mut command = redis::cmd("CONFIG");
    command.arg(&["SET", "requirepass", ""]).exec_async(&mut killer).await.unwrap();
    client.on("other").acquire().await.unwrap().release().await.unwrap();
}

/// A user who may neither subscribe nor publish is served by timer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_without_channels_is_served_all_the_same() {
    let server = RedisServer::start();
    run(&server, &["ACL", "SETUSER", "app", "on", ">pw", "~*", "resetchannels", "+@all"]).await;
    let url = format!("redis://app:pw@{}/", server.address());
    let client = || unpolled(patient(&url));
    let guard = client().on("deaf").acquire().await.unwrap();
    let waiter = tokio::spawn(client().on("deaf").wait(LONG).acquire());
    queued_at(&server, "deaf", 1).await;
    let start = Instant::now();

    guard.release().await.unwrap();
    waiter.await.unwrap().unwrap().release().await.unwrap();

    // Without notifications the waiter polls every half second.
    assert!(start.elapsed() < WOKEN, "{:?}", start.elapsed());
}
