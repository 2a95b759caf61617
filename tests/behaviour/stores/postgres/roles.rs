//! Which of several servers a client uses, and how operators take a server out of use.

use std::net::{Ipv4Addr, TcpListener};

use distlock::LockClient;
use testkit::{PostgresServer, eventually, patient, postgres_query};

use super::{client, new_database, pooler, reconfigure, value};
use crate::common::{LONG, LockText, literal};

const READ_ONLY: &str = "default_transaction_read_only";

fn end_sessions(server: &PostgresServer, database: &str) {
    let end = format!(
        "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = '{database}'"
    );
    postgres_query(&server.url("postgres"), &end);
}

/// Whether `key` is held, once a server answers that. For a `LockClient` whose session was ended.
async fn is_busy(locks: &LockClient, key: &str) -> bool {
    let mut outcome = None;
    eventually("a server answers", LONG, async || {
        outcome = locks.on(key).try_acquire().await.ok();
        outcome.is_some()
    })
    .await;
    outcome.unwrap().is_none()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_is_made_read_only_is_left_for_the_other() {
    let (first, second) = (PostgresServer::start(), PostgresServer::shared());
    let (socket, pooled) = (first.host(), pooler::start(&first).await.to_string());
    for (scope, host) in [
        ("DATABASE", &socket),
        ("ROLE postgres IN DATABASE", &socket),
        ("", &socket),
        ("", &pooled),
    ] {
        let database = new_database(&second).await;
        postgres_query(&first.url("postgres"), &format!("CREATE DATABASE {database}"));
        client(&first.url(&database)).await;
        let url = format!("postgres://postgres@{host},{}/{database}", second.host());
        let (running, looking) = (client(&url).await, client(&url).await);
        let held = running.on("held").lease(LONG).wait(LONG).acquire().await.unwrap();
        // Of two primaries, the first is used.
        assert_eq!(value(&first.url(&database), "SELECT count(*) FROM distlock.locks"), "1");
        assert_eq!(looking.inspect(literal("held")).await.unwrap().holders().len(), 1);

        if scope.is_empty() {
            reconfigure(&first, READ_ONLY, "on").await;
        } else {
            let fence = format!("ALTER {scope} {database} SET {READ_ONLY} = on");
            postgres_query(&first.url("postgres"), &fence);
            end_sessions(&first, &database);
        }
        let beside = client(&second.url(&database)).await;
        let _other = beside.on("k").lease(LONG).wait(LONG).acquire().await.unwrap();

        assert!(is_busy(&running, "k").await, "{scope} {host}");
        let new = client(&url).await;
        assert!(new.on("k").try_acquire().await.unwrap().is_none(), "{scope} {host}");
        eventually("the holder learns of the loss", LONG, async || {
            held.extend(LONG).await.is_err() && held.is_lost()
        })
        .await;
        if *host == socket {
            eventually("who only looks sees the new primary", LONG, async || {
                looking.inspect(literal("k")).await.is_ok_and(|status| status.holders().len() == 1)
            })
            .await;
        }
        reconfigure(&first, READ_ONLY, "off").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_host_is_not_used_while_the_other_is_away() {
    let server = PostgresServer::shared();
    let database = new_database(&server).await;
    let fence = format!("ALTER DATABASE {database} SET {READ_ONLY} = on");
    postgres_query(&server.url("postgres"), &fence);
    let url = format!("postgres://postgres@{},%2Fno%2Fsuch%2Ffolder/{database}", server.host());

    let error = patient(url).build().unwrap().on("k").try_acquire().await.unwrap_err();

    assert!(error.is_retryable(), "{error}");
    assert!(error.to_string().contains(READ_ONLY), "{error}");
}

/// One host name may lead to another server after a failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_host_that_is_read_only_is_refused_unless_the_url_allows_it_from_the_start() {
    let server = PostgresServer::shared();
    let database = new_database(&server).await;
    let url = server.url(&database);
    let set = |setting: &str| {
        let set = format!("ALTER DATABASE {database} SET {READ_ONLY} = {setting}");
        postgres_query(&server.url("postgres"), &set);
        end_sessions(&server, &database);
    };
    let lenient = format!("{url}?target_session_attrs=any");
    let running = client(&lenient).await;
    assert!(running.on("before").try_acquire().await.unwrap().is_some());

    set("on");
    let strict = patient(format!("{url}?target_session_attrs=read-write")).build().unwrap();
    for locks in [&running, &strict, &patient(&url).build().unwrap()] {
        eventually("the setting is named", LONG, async || {
            let error = locks.on("fenced").try_acquire().await.unwrap_err();
            error.to_string().contains(READ_ONLY)
        })
        .await;
    }
    assert!(client(&lenient).await.on("always").try_acquire().await.unwrap().is_some());

    set("off");
    assert!(!is_busy(&running, "after").await);
}

/// The primary's host name may still lead to the former primary when an instance starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retired_primary_grants_no_lock_to_a_new_instance() {
    let server = PostgresServer::start();
    let url = server.url("postgres");
    client(&url).await;
    reconfigure(&server, READ_ONLY, "on").await;

    let new = patient(&url).build().unwrap();

    eventually("the cause and the remedy are named", LONG, async || {
        let said = new.on("k").try_acquire().await.unwrap_err().to_string();
        said.contains(READ_ONLY) && said.contains("target_session_attrs=any")
    })
    .await;
    assert_eq!(value(&url, "SELECT count(*) FROM distlock.locks"), "0");
}

/// Operators give this setting to users that report or monitor, on a healthy primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_role_is_refused_only_if_the_url_demands_a_writable_server() {
    let server = PostgresServer::shared();
    let database = new_database(&server).await;
    let url = server.url(&database);
    postgres_query(
        &url,
        &format!("ALTER ROLE postgres IN DATABASE {database} SET {READ_ONLY} = on"),
    );

    let strict = patient(format!("{url}?target_session_attrs=read-write")).build().unwrap();

    let error = strict.on("k").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains(READ_ONLY), "{error}");
    assert!(client(&url).await.on("k").try_acquire().await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_first_host_is_skipped() {
    let server = PostgresServer::shared();
    let database = new_database(&server).await;
    let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let hosts = format!("{},{}", silent.local_addr().unwrap(), server.host());
    let url = format!("postgres://postgres@{hosts}/{database}");
    let locks = patient(url).connect_timeout(10 * LONG).build().unwrap();

    locks.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_standby_has_the_locks_that_it_confirmed_and_its_tokens_are_higher() {
    let primary = PostgresServer::start();
    let on_primary = primary.url("postgres");
    client(&on_primary).await;
    // The role's setting must not keep grants from the standby.
    postgres_query(&on_primary, "ALTER ROLE postgres SET synchronous_commit = local");
    let standby = primary.start_standby();
    reconfigure(&primary, "synchronous_standby_names", "standby").await;
    let state = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync'";
    eventually("it is synchronous", LONG, async || !postgres_query(&on_primary, state).is_empty())
        .await;
    let url = format!("postgres://postgres@{},{}/postgres", standby.host(), primary.host());
    let locks = client(&url).await;
    let held = locks.on("held").lease(LONG).wait(LONG).acquire().await.unwrap();

    // From here on the standby misses the tokens, as an asynchronous one may.
    reconfigure(&primary, "synchronous_standby_names", "").await;
    assert_eq!(value(&standby.url("postgres"), "SELECT pg_promote()"), "t");
    let token_of = async |locks: &LockClient| {
        let guard = locks.on("fenced").fencing().wait(LONG).acquire().await.unwrap();
        let token = guard.fencing_token().await.unwrap();
        guard.release().await.unwrap();
        token
    };
    let last = token_of(&client(&on_primary).await).await;
    drop(primary);

    assert!(is_busy(&client(&url).await, "held").await);
    assert!(token_of(&locks).await > last);
    held.release().await.unwrap();
}
