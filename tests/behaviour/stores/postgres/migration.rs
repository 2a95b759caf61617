//! Migrations beside clients that hold locks.

use futures_util::future::try_join_all;
use testkit::{PostgresServer, eventually, patient, postgres_query};
use tokio::time::timeout;

use super::{begin, client, new_database, value};
use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED};

/// Six instances migrate from the first version, while a transaction has the table in `mode`.
async fn hold_outlasts_migrations_behind(mode: &str) {
    let server = PostgresServer::shared();
    let url = server.url(&new_database(&server).await);
    let locks = client(&url).await;
    let share = || locks.on("k").shared().lease(RENEWED).wait(LONG).acquire();
    let guards = [share().await.unwrap(), share().await.unwrap()];
    let first_version = "DROP INDEX distlock.holders_by_end, distlock.holders_by_limit; \
        CREATE OR REPLACE FUNCTION distlock.version() RETURNS integer LANGUAGE sql AS 'SELECT 1'";
    postgres_query(&url, first_version);
    let other = begin(&url, &format!("LOCK TABLE distlock.holders IN {mode} MODE")).await;

    let instances = [(); 6].map(|()| patient(&url).build().unwrap());
    let migrating = tokio::spawn(try_join_all(instances.map(async |it| it.migrate().await)));
    let waiting = "SELECT count(*) FROM pg_stat_activity \
                   WHERE datname = current_database() AND wait_event = 'advisory'";
    eventually("they have begun", LONG, async || value(&url, waiting) != "0").await;

    assert!(timeout(PAST_ONE_LEASE, guards[0].lost()).await.is_err(), "lost");
    other.batch_execute("COMMIT").await.unwrap();
    migrating.await.unwrap().unwrap();
    let indexes = "SELECT count(*) FROM pg_indexes WHERE indexname LIKE 'holders_by_%'";
    assert_eq!(value(&url, indexes), "2");
    assert!(guards.iter().all(|guard| !guard.is_lost()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_migrations_that_wait_for_a_vacuum() {
    hold_outlasts_migrations_behind("SHARE UPDATE EXCLUSIVE").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_migrations_that_wait_for_a_writer() {
    hold_outlasts_migrations_behind("ROW EXCLUSIVE").await;
}

/// Starts a server that publishes all its tables, of which `orders` is the application's.
fn start_publisher() -> PostgresServer {
    let server = PostgresServer::start_with(&["listen_addresses=", "wal_level=logical"], &[]);
    postgres_query(&server.url("postgres"), ORDERS);
    postgres_query(&server.url("postgres"), "CREATE PUBLICATION everything FOR ALL TABLES");
    server
}

const ORDERS: &str = "CREATE TABLE orders (id integer PRIMARY KEY)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_migration_that_would_stop_a_subscriber_is_refused_and_its_remedy_works() {
    let (publisher, subscriber) = (start_publisher(), PostgresServer::start());
    let (source, copy) = (publisher.url("postgres"), subscriber.url("postgres"));
    postgres_query(&copy, ORDERS);
    let place = format!("host={} user=postgres dbname=postgres", publisher.folder().display());
    postgres_query(
        &copy,
        &format!("CREATE SUBSCRIPTION shop CONNECTION '{place}' PUBLICATION everything"),
    );
    let locks = patient(&source).build().unwrap();

    let error = locks.migrate().await.unwrap_err();

    let said = error.to_string();
    assert!(!error.is_retryable() && said.contains("\"everything\""), "{said}");
    assert!(said.contains("migrate each subscriber") && said.contains("CREATE SCHEMA distlock"));
    assert_eq!(value(&source, "SELECT to_regnamespace('distlock') IS NULL"), "t");

    client(&copy).await;
    postgres_query(&source, "CREATE SCHEMA distlock");
    locks.migrate().await.unwrap();
    locks.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();
    postgres_query(&source, "INSERT INTO orders VALUES (1)");
    let has_order = async || value(&copy, "SELECT count(*) FROM orders") == "1";
    eventually("the application's replication goes on", LONG, has_order).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publication_without_a_slot_does_not_hinder_the_first_migration() {
    let publisher = start_publisher();

    let locks = client(&publisher.url("postgres")).await;

    locks.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_who_may_not_see_replication_slots_can_migrate() {
    let server = PostgresServer::start();
    let admin = server.url("postgres");
    postgres_query(&admin, "CREATE ROLE shop LOGIN; GRANT CREATE ON DATABASE postgres TO shop");
    postgres_query(&admin, "REVOKE SELECT ON pg_catalog.pg_replication_slots FROM PUBLIC");

    let locks = client(&admin.replace("postgres@", "shop@")).await;

    locks.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();
}
