//! Behind a pooler, each reply reaches the client that asked, and that costs no lock.

use std::process::exit;

use distlock::{LockClient, LockGuard};
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use testkit::{
    MockPooler, Orders, PostgresServer, Process, Proxy, eventually, patient, postgres_query,
};
use tokio::task::JoinSet;

use super::{begin, client, new_database, value};
use crate::common::{ANSWERED, LONG, LockText, RENEWED, literal, ms, renews};

async fn hold(client: &LockClient, count: usize) -> Vec<LockGuard> {
    let request = |at| client.on(&format!("k{at}")).wait(LONG).lease(10 * LONG).acquire();
    try_join_all((0..count).map(request)).await.unwrap()
}

async fn assert_renewed_twice(client: &LockClient, guard: &LockGuard) {
    tokio::select! {
        () = renews(client, 2) => {}
        () = guard.lost() => panic!("the lock was lost"),
    }
}

/// Makes each commit that renews a lock take so long.
fn slow_down_renewals(url: &str, seconds: f64) {
    let trigger = format!(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS \
         $$ BEGIN PERFORM pg_sleep({seconds}); RETURN NULL; END $$; \
         CREATE CONSTRAINT TRIGGER slow AFTER UPDATE ON distlock.locks INITIALLY DEFERRED FOR EACH ROW \
         WHEN (NEW.expires > OLD.expires + interval '1 minute') EXECUTE FUNCTION slow()"
    );
    postgres_query(url, &trigger);
}

/// The child of the next test. It exits when two of its calls have their replies.
#[tokio::test]
async fn exiting_instance() {
    let Some(orders) = Orders::given() else { return };
    let client = patient(orders.text("url")).build().unwrap();
    let guards = hold(&client, 20).await;
    let mut calls: FuturesUnordered<_> = guards.iter().map(|it| it.extend(60 * LONG)).collect();
    for _ in 0..2 {
        calls.next().await.unwrap().unwrap();
    }
    exit(0);
}

#[tokio::test]
async fn exit_with_calls_in_flight_leaves_no_reply_for_other_users_of_pgbouncer() {
    let server = PostgresServer::start();
    let url = server.url_through_pooler("postgres", 1);
    let other_instance = client(&url).await;
    slow_down_renewals(&url, 0.5);
    let child = "stores::postgres::pooled_messages::exiting_instance";

    assert!(Process::start(child, &[("url", url.clone())]).wait(LONG));

    for name in ["alice", "bob"] {
        assert_eq!(value(&url, &format!("SELECT '{name}'")), name);
    }
    assert!(other_instance.on("k0").try_acquire().await.unwrap().is_none());
}

#[tokio::test]
async fn at_most_one_message_is_in_flight_even_after_errors() {
    let server = PostgresServer::start();
    let (url, pooler) = (server.url("postgres"), MockPooler::start(&server));
    pooler.delay_ends_of_replies(ms(50));
    // The greeting asks more of a server that is read-only by default.
    postgres_query(&url, "ALTER ROLE postgres SET default_transaction_read_only = on");
    // A query of the greeting fails, since there are no tables yet.
    let client = client(&pooler.url("postgres")).await;
    let guards = hold(&client, 20).await;
    let blocking =
        "SET TRANSACTION READ WRITE; SELECT FROM distlock.locks WHERE key = 'k5' FOR UPDATE";
    let other = begin(&url, blocking).await;

    let mut calls: FuturesUnordered<_> = guards.iter().map(|it| it.extend(60 * LONG)).collect();
    while let Some(extended) = calls.next().await {
        extended.unwrap();
        if calls.len() == 1 {
            other.batch_execute("COMMIT").await.unwrap();
        }
    }
    drop(calls);
    try_join_all(guards.into_iter().map(LockGuard::release)).await.unwrap();

    assert_eq!(pooler.most_in_flight(), 1);
    assert_eq!(value(&url, "SELECT count(*) FROM distlock.locks"), "0");
}

/// Together, the commits take longer than the response timeout.
#[tokio::test]
async fn slow_commits_in_one_message_are_not_taken_for_silence_even_without_plpgsql() {
    extend_with_slow_commits(40, 0.08).await;
    // So few replies do not fill the server's buffer, which would flush them too.
    extend_with_slow_commits(10, 0.4).await;
}

async fn extend_with_slow_commits(count: usize, seconds: f64) {
    let server = PostgresServer::start();
    let (url, pooler) = (server.url("postgres"), MockPooler::start(&server));
    client(&url).await;
    slow_down_renewals(&url, seconds);
    let user = "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA distlock TO app; \
                REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC";
    postgres_query(&url, user);
    let as_app = pooler.url("postgres").replace("postgres@", "app@");
    let client = patient(as_app).response_timeout(ANSWERED).build().unwrap();
    let guards = hold(&client, count).await;

    try_join_all(guards.iter().map(|it| it.extend(60 * LONG))).await.unwrap();

    assert_eq!(
        pooler.messages().concat().matches("distlock.renew(").count(),
        count,
        "none is resent"
    );
    let log = std::fs::read_to_string(server.folder().join("log")).unwrap();
    assert!(!log.contains("WARNING") && !log.contains("NOTICE"), "{log}");
}

/// At one call for each round trip, the waiters' polls would delay a renewal beyond the lease.
#[tokio::test]
async fn lock_is_renewed_behind_200_waiters_after_a_timeout() {
    let server = PostgresServer::shared();
    let (name, pooler) = (new_database(&server).await, MockPooler::start(&server));
    let url = server.url(&name);
    let _theirs = hold(&client(&url).await, 200).await;
    let client = patient(pooler.url(&name)).response_timeout(ANSWERED).wait(LONG);
    let client = client.connect().await.unwrap();
    pooler.delay_ends_of_replies(3 * ANSWERED);
    client.on("free").try_acquire().await.unwrap_err();
    pooler.delay_ends_of_replies(ms(100));
    let own = client.on("own").lease(3 * RENEWED).acquire().await.unwrap();
    let before = pooler.messages().len();

    let waiter = |at| client.lock(literal(&format!("k{at}"))).wait(10 * LONG).acquire();
    let _waiters: JoinSet<_> = (0..200).map(waiter).collect();
    let all_wait = async || value(&url, "SELECT count(*) >= 200 FROM distlock.places") == "t";
    eventually("all waiters queue", LONG, all_wait).await;

    assert_renewed_twice(&client, &own).await;
    let messages = pooler.messages().split_off(before);
    let calls = messages.concat().matches("FROM distlock.").count();
    assert!(calls > 4 * messages.len(), "{calls} calls in {} messages", messages.len());
}

#[tokio::test]
async fn lock_is_renewed_although_each_session_takes_a_quarter_of_the_lease_to_get() {
    let server = PostgresServer::shared();
    let (name, pooler) = (new_database(&server).await, MockPooler::start(&server));
    client(&server.url(&name)).await;
    let client = patient(pooler.url(&name)).wait(LONG).connect().await.unwrap();
    let lease = 2 * RENEWED;
    pooler.crowd(lease / 4);

    let guard = client.on("k").lease(lease).acquire().await.unwrap();

    assert_renewed_twice(&client, &guard).await;
}

#[tokio::test]
async fn lock_survives_dead_connections_to_a_pool_that_is_no_longer_crowded() {
    let server = PostgresServer::shared();
    let (name, pooler) = (new_database(&server).await, MockPooler::start(&server));
    client(&server.url(&name)).await;
    let firewall = Proxy::blind(pooler.address());
    let url = format!("postgres://postgres@{}/{name}", firewall.address());
    let client = patient(url).wait(LONG).connect().await.unwrap();
    let lease = 2 * RENEWED;
    pooler.crowd(lease / 2);
    let _earlier = hold(&client, 1).await;
    pooler.crowd(ms(0));
    let guard = client.on("k").lease(lease).acquire().await.unwrap();

    // The connections that are open now stay dead.
    firewall.blackhole();
    firewall.heal();

    assert_renewed_twice(&client, &guard).await;
}
