//! Tests of session settings, poolers, migration and lost sessions.

use futures_util::future::join_all;

use super::*;
use crate::LockClient;
use crate::backend::contract::{LEASE, eventually, hold, lock};
use crate::backend::{Acquired, Released, StoreErrorKind};
use crate::key::LockKey;

/// Session or role settings that must not affect locks.
const STRANGE: &str = "search_path = nowhere; SET default_transaction_isolation = serializable; \
                       SET default_transaction_read_only = on; SET standard_conforming_strings = off; \
                       SET bytea_output = escape; SET plpgsql.extra_errors = 'all'; \
                       SET IntervalStyle = sql_standard; SET DateStyle = German; SET array_nulls = off; \
                       SET quote_all_identifiers = on; SET transform_null_equals = on";

/// Runs many clients at once. They would conflict at any stricter isolation level.
async fn lock_and_release(database: &Database) {
    let clients = (0..16).map(|client| {
        let backend = database.backend();
        async move {
            let channel = backend.open().await.unwrap();
            for number in 0..20 {
                let ours = lock("k\\'", &format!("{client}:{number}"));
                if channel.acquire(&ours, LEASE).await.unwrap() == Acquired::Granted {
                    assert_eq!(channel.release(&ours, CLAIM).await.unwrap(), Released::Freed);
                }
            }
        }
    });
    join_all(clients).await;
    assert!(database.is_empty());
}

#[tokio::test]
async fn defaults_of_the_role_do_no_harm() {
    let database = Database::new();
    let name = database.name();
    for setting in STRANGE.split("; SET ") {
        let set = format!("ALTER ROLE postgres IN DATABASE {name} SET {setting}");
        query(&PostgresServer::shared().url("postgres"), &set);
    }
    lock_and_release(&database).await;
    // `migrate` also works with these defaults, and finds nothing to do.
    database.backend().migrate().await.unwrap();
}

#[tokio::test]
async fn what_others_set_behind_a_pooler_does_no_harm() {
    let database = Database::pooled();
    // Open one transaction per pooled session at the same time, so that all get the settings.
    let mut others = Vec::new();
    for _ in 0..testkit::POOLED_SESSIONS {
        let url = database.pooled_url.as_ref().unwrap();
        let client = session(url).await;
        client.batch_execute(&format!("BEGIN; SET {STRANGE}")).await.unwrap();
        others.push(client);
    }
    for client in others {
        client.batch_execute("COMMIT").await.unwrap();
    }
    lock_and_release(&database).await;
}

#[tokio::test]
async fn many_instances_create_the_tables_concurrently() {
    for _ in 0..3 {
        let database = Database::empty(PostgresServer::shared(), "");
        let made = (0..10).map(|_| database.backend().migrate());
        for outcome in join_all(made).await {
            outcome.unwrap();
        }
        hold(&*database.backend().open().await.unwrap(), &lock("k", "ours")).await;
    }
}

/// An old instance may restart in the middle of a rolling upgrade.
#[tokio::test]
async fn migrate_leaves_the_functions_of_a_later_version_alone() {
    let database = Database::new();
    let later = "CREATE OR REPLACE FUNCTION distlock.version() RETURNS integer LANGUAGE sql AS 'SELECT 1000'";
    query(&database.url, later);
    database.backend().migrate().await.unwrap();
    assert_eq!(query(&database.url, "SELECT distlock.version()")[0].get(0), Some("1000"));
}

#[tokio::test]
async fn migrate_that_waits_behind_a_later_version_leaves_it_alone() {
    let database = Database::empty(PostgresServer::shared(), "");
    let newer = session(&database.url).await;
    let ours = format!("SELECT {};", migrate::VERSION);
    let uncommitted = migrate::statements().replace(&ours, "SELECT 1000;").replace("\nCOMMIT;", "");
    newer.batch_execute(&uncommitted).await.unwrap();

    let older = tokio::spawn(database.backend().migrate());
    let waiting = "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";
    eventually("the older one waits", || !query(&database.url, waiting).is_empty()).await;
    newer.batch_execute("COMMIT").await.unwrap();

    older.await.unwrap().unwrap();
    assert_eq!(query(&database.url, "SELECT distlock.version()")[0].get(0), Some("1000"));
}

#[tokio::test]
async fn a_database_without_tables_is_refused_and_the_remedy_named() {
    let database = Database::empty(PostgresServer::shared(), "");
    let channel = database.backend().open().await.unwrap();
    let error = channel.acquire(&lock("k", "ours"), LEASE).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Permanent);
    assert!(error.message.contains("LockClient::migrate"), "{error}");
}

/// Behind a pooler, a client receives grants only if its URL names the server with `direct=`.
#[tokio::test]
async fn a_client_with_a_direct_way_hears_of_grants_behind_a_pooler() {
    let database = Database::pooled();
    let pooled = database.pooled_url.clone().unwrap();
    let folder = pooled.split(['@', ':']).nth(2).unwrap();
    for (url, hears) in [(pooled.clone(), false), (format!("{pooled}?direct={folder}"), true)] {
        let backend = PostgresBackend::new(patient(&url));
        let contender = Contender::on(Arc::new(backend)).await;
        assert_eq!(contender.channel().delivers_events(), hears, "{url}");
    }
}

/// A hold and a caller that waits outlast the end of all sessions, and a restart of the server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_outlast_their_sessions_and_a_restart() {
    let server = Arc::new(PostgresServer::start());
    let database = Database::on(Arc::clone(&server), "");
    let [ours, theirs] = [(), ()].map(|()| LockClient::on(database.backend()));
    let request = |client: &LockClient| {
        client.lock(LockKey::literal("k")).lease(3 * LEASE).wait(3 * LEASE).acquire()
    };
    for restarts in [false, true] {
        let guard = request(&ours).await.unwrap();
        let waiting = tokio::spawn(request(&theirs));
        eventually("the other one waits", || {
            !query(&database.url, "SELECT FROM distlock.places").is_empty()
        })
        .await;
        if restarts {
            server.restart();
        } else {
            let all = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                       WHERE pid <> pg_backend_pid() AND application_name LIKE 'distlock%'";
            assert!(query(&database.url, all).len() >= 3);
        }
        assert!(!guard.is_lost());
        guard.release().await.unwrap();
        waiting.await.unwrap().unwrap().release().await.unwrap();
    }
}

/// Simulates a failover after which the former primary returns as a standby.
#[tokio::test]
async fn a_standby_is_left_for_the_primary() {
    let (former, primary) = (Arc::new(PostgresServer::start()), Arc::new(PostgresServer::start()));
    let [old, new] = [&former, &primary].map(|server| Database::on(Arc::clone(server), ""));
    let at = |database: &Database| {
        let (_, host) = database.url.split_once('@').unwrap();
        host.split_once('/').unwrap().0.to_owned()
    };
    let path = new.name();
    query(&former.url("postgres"), &format!("CREATE DATABASE {path}"));
    let open = async |hosts: &[String]| {
        let url = format!("postgres://postgres@{}/{path}", hosts.join(","));
        PostgresBackend::new(patient(&url)).open().await
    };
    former.demote();
    let error = open(&[at(&old)]).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Unavailable);
    assert!(error.message.contains("standby"), "{error}");
    hold(&*open(&[at(&old), at(&new)]).await.unwrap(), &lock("k", "ours")).await;
    assert_eq!(new.get("k").as_deref(), Some("ours"));
}

/// The server sends its error first, and closes the socket only when the session's process has ended.
#[tokio::test]
async fn request_whose_session_is_terminated_finds_its_channel_closed() {
    let database = Database::new();
    let terminating = "CREATE FUNCTION terminate() RETURNS trigger LANGUAGE plpgsql AS \
         $$ BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(10); RETURN NEW; END $$; \
         CREATE TRIGGER terminate BEFORE INSERT ON distlock.locks \
         FOR EACH ROW WHEN (NEW.key = 'k') EXECUTE FUNCTION terminate()";
    query(&database.url, terminating);

    for _ in 0..10 {
        let channel = database.backend().open().await.unwrap();

        let error = channel.acquire(&lock("k", "ours"), LEASE).await.unwrap_err();

        assert!(!channel.is_open(), "{error}");
    }
}

#[tokio::test]
async fn a_server_that_is_away_is_named_without_the_password() {
    let url = "postgres://app:secret@%2Fno%2Fsuch%2Ffolder/shop";
    let backend = PostgresBackend::new(parsed(url).unwrap());
    let error = backend.open().await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Unavailable);
    assert!(error.message.contains("/no/such/folder/shop"), "{error}");
    assert!(!format!("{error} {backend:?}").contains("secret"), "{error} {backend:?}");
}

/// Whether the server would choose a bitmap scan depends on what its last vacuum saw, so this tests the
/// setting instead of the plan.
#[tokio::test]
async fn calls_run_without_bitmap_scans() {
    for database in [Database::new(), Database::pooled()] {
        query(
            &database.url,
            "ALTER TABLE distlock.locks ADD seen text DEFAULT current_setting('enable_bitmapscan')",
        );

        hold(&*database.backend().open().await.unwrap(), &lock("k", "ours")).await;

        assert_eq!(query(&database.url, "SELECT seen FROM distlock.locks")[0].get(0), Some("off"));
    }
}

#[tokio::test]
async fn poll_waits_for_the_disk_only_if_it_is_granted() {
    for (database, if_refused) in [(Database::pooled(), "off"), (Database::new(), "on")] {
        let at_commit = "INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()";
        let noting = format!(
            "CREATE TABLE noted (mode text); CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS \
             $$ BEGIN INSERT INTO public.noted SELECT current_setting('synchronous_commit'); RETURN NULL; END $$; \
             CREATE CONSTRAINT TRIGGER note AFTER INSERT ON distlock.locks {at_commit}; \
             CREATE CONSTRAINT TRIGGER note AFTER INSERT ON distlock.places {at_commit}"
        );
        query(&database.url, &noting);
        let contender = Contender::on(database.backend()).await;

        // Behind the pooler, all three share a message.
        let locks = [lock("k", "first"), lock("k", "second"), lock("other", "third")];
        let polls = locks.iter().map(|it| contender.channel().contend(it, LEASE, LEASE));
        assert!(join_all(polls).await.iter().all(Result::is_ok));

        let noted = query(&database.url, "SELECT mode FROM noted");
        let modes: Vec<_> = noted.iter().filter_map(|row| row.get(0)).collect();
        assert_eq!(modes, ["on", if_refused, "on"]);
    }
}
