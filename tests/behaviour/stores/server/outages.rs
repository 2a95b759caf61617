//! The server is stopped, frozen, busy, read-only, or ends its connections.

use distlock::{LockClient, LockErrorKind};
use testkit::{Data, RedisServer, eventually, free_port};
use tokio::time::Instant;

use super::{body_with, builder, owner, run};
use crate::common::{Inside, LONG, LockText, SLACK, SOON, ms, queued_at, unpolled};

/// Redis is down before the call, and goes down between two calls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locked_function_does_not_run_while_redis_is_down() {
    let server = RedisServer::start();
    let (client, inside) = (builder(&server).build().unwrap(), Inside::default());
    let call = |wait| client.on("down").wait(wait).run(|_| async { drop(inside.enter()) });
    call(LONG).await.unwrap();
    server.kill();
    for _ in 0..2 {
        let start = Instant::now();
        let error = call(ms(300)).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
        assert!(start.elapsed() < ms(300) + SLACK, "{:?}", start.elapsed());
    }
    assert_eq!(inside.total(), 1);

    server.restart(Data::Lost);
    call(LONG).await.unwrap();
}

/// The server is frozen by SIGSTOP.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_bounds_a_call_on_a_frozen_server() {
    let server = RedisServer::start();
    // Nothing but the wait ends a call.
    let builder = || builder(&server).response_timeout(LONG).connect_timeout(LONG);
    let client = builder().build().unwrap();
    client.on("frozen").acquire().await.unwrap().release().await.unwrap();
    server.pause();
    for (client, state) in [(client.clone(), "connected"), (builder().build().unwrap(), "new")] {
        let start = Instant::now();
        let error = client.on("frozen").wait(ms(500)).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
        assert!(start.elapsed() < ms(500) + SLACK, "{state}: {:?}", start.elapsed());
    }
    server.resume();

    // The acquires that the server received while frozen are undone.
    let freed = async || owner(&server, "frozen").await.is_none();
    eventually("nothing is left", SOON, freed).await;
    client.on("frozen").acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_a_server_that_is_frozen_for_less_than_its_lease() {
    let server = RedisServer::start();
    let client = builder(&server).build().unwrap();
    let fault = async {
        for _ in 0..3 {
            server.pause();
            tokio::time::sleep(ms(900)).await;
            server.resume();
            tokio::time::sleep(ms(200)).await;
        }
    };

    body_with(&client, "sleeps", (ms(5_000), ms(6_000)), fault).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_on_a_frozen_server_is_lost_before_anybody_else_has_it() {
    let server = RedisServer::start();
    let client = builder(&server).build().unwrap();
    let start = Instant::now();
    let fault = async { server.pause() };

    let outcome = body_with(&client, "frozen-hold", (ms(1_500), LONG), fault).await;

    let error = outcome.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false }, "{error}");
    assert!(start.elapsed() < ms(1_500) + SLACK, "{:?}", start.elapsed());
    server.resume();
    client.on("frozen-hold").wait(LONG).acquire().await.unwrap().release().await.unwrap();
}

/// A script that does not end keeps the server busy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_a_busy_server() {
    let server = RedisServer::with_arguments(&["--lua-time-limit", "50"]);
    let client = builder(&server).build().unwrap();
    let fault = async {
        let mut busy = server.connection().await;
        let spin = tokio::spawn(async move {
            let script = "while true do end";
            redis::cmd("EVAL").arg(script).arg(0).exec_async(&mut busy).await
        });
        renewal_fails(&client).await;
        let error = client.on("other").wait(ms(0)).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
        run(&server, &["SCRIPT", "KILL"]).await;
        spin.await.unwrap().unwrap_err();
    };

    body_with(&client, "busy", (ms(3_000), ms(4_000)), fault).await.unwrap();
}

/// The server is made a replica, and a master again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_and_wait_outlast_a_server_that_is_read_only_for_a_moment() {
    let server = RedisServer::start();
    let client = builder(&server).build().unwrap();
    let fault = async {
        let nobody = free_port().to_string();
        run(&server, &["REPLICAOF", "127.0.0.1", &nobody]).await;
        let call = tokio::spawn(client.on("other").wait(LONG).acquire());
        renewal_fails(&client).await;
        assert!(!call.is_finished());
        run(&server, &["REPLICAOF", "NO", "ONE"]).await;
        call.await.unwrap().unwrap().release().await.unwrap();
    };

    body_with(&client, "read-only", (ms(3_000), ms(4_000)), fault).await.unwrap();

    assert_eq!(owner(&server, "read-only").await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_clients_come_back() {
    let server = RedisServer::start();
    let client = builder(&server).build().unwrap();
    let waiting = unpolled(builder(&server));
    let mut waiter = None;
    let fault = async {
        waiter = Some(tokio::spawn(waiting.on("killed").wait(LONG).acquire()));
        queued_at(&server, "killed", 1).await;
        for kind in ["normal", "pubsub", "normal", "pubsub"] {
            run(&server, &["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"]).await;
            tokio::time::sleep(ms(700)).await;
        }
    };

    // The body ends after a renewal, and ten seconds before the lease that the waiter would outwait.
    body_with(&client, "killed", (ms(15_000), ms(5_500)), fault).await.unwrap();

    let start = Instant::now();
    waiter.unwrap().await.unwrap().unwrap().release().await.unwrap();
    let took = start.elapsed();
    assert!(took < SOON, "announced on the new connection: {took:?}");
}

/// The server had every write on disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_and_queue_outlast_a_restart_with_data() {
    let server = RedisServer::durable();
    let client = builder(&server).build().unwrap();
    let waiting = unpolled(builder(&server));
    let mut waiter = None;
    let fault = async {
        waiter = Some(tokio::spawn(waiting.on("restart").wait(LONG).acquire()));
        queued_at(&server, "restart", 1).await;
        tokio::time::sleep(ms(1_000)).await;
        server.restart(Data::Kept);
        assert!(owner(&server, "restart").await.is_some());
    };

    // The body ends after a renewal, and ten seconds before the lease that the waiter would outwait.
    body_with(&client, "restart", (ms(15_000), ms(5_500)), fault).await.unwrap();

    let start = Instant::now();
    waiter.unwrap().await.unwrap().unwrap().release().await.unwrap();
    assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
}

async fn renewal_fails(client: &LockClient) {
    let has_failed = async || client.stats().locks.iter().any(|lock| lock.failed_renewals > 0);
    eventually("a renewal fails", LONG, has_failed).await;
}
