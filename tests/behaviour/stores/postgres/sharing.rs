//! A server that is shared with others: what they do to it must not make clients harm it.

use std::time::Duration;

use distlock::{LockClient, LockRequest};
use futures_util::future::try_join_all;
use testkit::{PostgresServer, eventually, patient, postgres_query, unique_key};

use super::{begin, client, new_database, reconfigure, value};
use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, literal, ms};

/// A client that gives up soon, so that a test sees many of its tries.
fn hasty(url: &str) -> LockClient {
    patient(url).response_timeout(HASTY).build().unwrap()
}

/// Tries a free lock, and returns the error.
async fn failure(locks: &LockClient) -> String {
    let error = locks.on(&unique_key("free")).try_acquire().await.unwrap_err();
    assert!(error.is_retryable(), "{error}");
    error.to_string()
}

fn sessions(url: &str, condition: &str) -> usize {
    let count = format!(
        "SELECT count(*) FROM pg_stat_activity \
         WHERE datname = current_database() AND application_name LIKE 'distlock%' AND {condition}"
    );
    value(url, &count).parse().unwrap()
}

/// A server with the tables, whose synchronous standby is down. Only locks wait for it.
async fn without_its_standby() -> PostgresServer {
    let server = PostgresServer::start();
    let url = server.url("postgres");
    client(&url).await;
    postgres_query(&url, "ALTER SYSTEM SET synchronous_standby_names = 'away'");
    server.restart();
    server
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_table_leaves_no_session_waiting() {
    let server = PostgresServer::shared();
    let url = server.url(&new_database(&server).await);
    let other = begin(&url, "LOCK TABLE distlock.locks").await;
    let locks = hasty(&url);

    for _ in 0..4 {
        failure(&locks).await;
    }
    eventually("the cause is named", LONG, async || failure(&locks).await.contains("pg_locks"))
        .await;
    // The client's own two may be there: for its callers, and for releases in the background.
    eventually("no other session is left", LONG, async || sessions(&url, "true") <= 2).await;

    other.batch_execute("COMMIT").await.unwrap();
    locks.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_commit_is_sent_while_earlier_ones_wait_for_the_standby() {
    let server = without_its_standby().await;
    let url = server.url("postgres");
    // Sessions of this user cannot see each other as the role that they assume.
    let user = "SET synchronous_commit = local; CREATE ROLE team; GRANT USAGE ON SCHEMA distlock TO team; \
                CREATE ROLE app LOGIN IN ROLE team; ALTER ROLE app SET role = team";
    postgres_query(&url, user);
    let as_app = url.replace("postgres@", "app@");
    let running = hasty(&as_app);
    let waits_for_long = format!(
        "wait_event = 'SyncRep' AND query_start < now() - interval '{} ms'",
        2 * HASTY.as_millis()
    );
    eventually("a commit waits", LONG, async || {
        failure(&running).await;
        sessions(&url, &waits_for_long) > 0
    })
    .await;
    let waiting = sessions(&url, "wait_event = 'SyncRep'");

    for _ in 0..6 {
        failure(&running).await;
        failure(&hasty(&as_app)).await;
    }

    // The running client may have had two connections from before.
    assert!(sessions(&url, "wait_event = 'SyncRep'") <= waiting + 2);
    eventually("the cause is named, and looking works", LONG, async || {
        failure(&running).await.contains("synchronous standby")
            && running.inspect(literal("k")).await.is_ok()
    })
    .await;
    // As if the standby were away because it has been promoted.
    let promoted = PostgresServer::shared();
    client(&promoted.url("postgres")).await;
    let both = format!("postgres://postgres@{},{}/postgres", server.host(), promoted.host());
    drop(hasty(&both).on(&unique_key("moved")).wait(LONG).acquire().await.unwrap());

    reconfigure(&server, "synchronous_standby_names", "").await;
    running.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_whose_wait_for_the_standby_is_cancelled_is_no_grant() {
    let server = without_its_standby().await;
    let url = server.url("postgres");
    let quiet =
        "SET synchronous_commit = local; ALTER ROLE postgres SET client_min_messages = error";
    postgres_query(&url, quiet);
    let locks = client(&url).await;
    let call = tokio::spawn(locks.on("k").lease(LONG).wait(LONG).acquire());
    let waits = "wait_event = 'SyncRep'";
    eventually("the grant waits", LONG, async || sessions(&url, waits) > 0).await;

    let cancel = format!("SELECT pid, pg_cancel_backend(pid) FROM pg_stat_activity WHERE {waits}");
    let another_waits = format!("{waits} AND pid <> {}", value(&url, &cancel));
    eventually("the client asks again", LONG, async || {
        call.is_finished() || sessions(&url, &another_waits) > 0
    })
    .await;

    assert!(!call.is_finished(), "{:?}", call.await);
    reconfigure(&server, "synchronous_standby_names", "").await;
    call.await.unwrap().unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_row_costs_only_its_own_hold() {
    let server = PostgresServer::shared();
    let url = server.url(&new_database(&server).await);
    let locks = patient(&url).connect().await.unwrap();
    let request = |key: &str| locks.on(key).lease(RENEWED).wait(LONG).strict();
    // Taken at the same time, so that they are renewed together.
    let requests = (0..20).map(|it| request(&it.to_string())).chain([request("s").shared()]);
    let mut guards = try_join_all(requests.map(LockRequest::acquire)).await.unwrap();
    let victim = guards.remove(10);
    let _other = begin(&url, "SELECT FROM distlock.locks WHERE key = '10' FOR UPDATE").await;

    tokio::join!(victim.lost(), tokio::time::sleep(PAST_ONE_LEASE));

    for guard in guards {
        guard.release().await.unwrap();
    }
    request("new").acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn a_key_too_long_for_the_index_is_refused_immediately() {
    let server = PostgresServer::shared();
    let url = server.url(&new_database(&server).await);
    let locks = patient(&url).max_key_bytes(10_000).build().unwrap();
    // Digits that the server cannot compress.
    let key = value(&url, "SELECT string_agg(md5(n::text), '') FROM generate_series(1, 200) n");

    locks.on(&key[..2500]).shared().wait(LONG).acquire().await.unwrap().release().await.unwrap();
    let error = locks.on(&key).try_acquire().await.unwrap_err();

    assert!(!error.is_retryable(), "{error}");
    assert!(error.to_string().contains("2500 bytes"), "{error}");
}

const HASTY: Duration = ms(300);
