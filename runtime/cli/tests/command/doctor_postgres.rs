//! `doctor` on PostgreSQL: what a client cannot change for itself.

use distlock::__private::PostgresProbe;
use testkit::{PostgresServer, postgres_query as query};

use crate::kit::{Place, findings, output, remedy, run_printed_commands, text, until};

/// What `doctor` says, with each run of spaces and line ends as one space.
fn examine(url: &str) -> String {
    let said = text(&output(Place::shared().distlock("doctor").env("DISTLOCK_URL", url)).stdout);
    said.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Makes the database `name` with the tables, and returns its URL.
fn migrated(server: &PostgresServer, name: &str) -> String {
    query(&server.url("postgres"), &format!("CREATE DATABASE {name}"));
    let url = server.url(name);
    let migrate = output(Place::shared().distlock("migrate").env("DISTLOCK_URL", &url));
    assert_eq!(migrate.status.code(), Some(0));
    url
}

#[track_caller]
fn assert_says(said: &str, texts: &[&str]) {
    for text in texts {
        assert!(said.contains(text), "no {text:?} in: {said}");
    }
}

#[test]
fn settings_of_postgres_that_a_client_cannot_pin_are_reported() {
    let settings = ["listen_addresses=", "fsync=off", "autovacuum=off", "track_activities=off"];
    let server = PostgresServer::start_with(&settings, &[]);
    let url = migrated(&server, "shop");
    query(
        &url,
        "ALTER TABLE distlock.locks SET UNLOGGED; REVOKE SELECT ON pg_stat_activity FROM PUBLIC; \
         CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA distlock TO app; \
         CREATE OR REPLACE FUNCTION distlock.version() RETURNS integer LANGUAGE sql AS 'SELECT 0'; \
         ALTER DATABASE shop SET default_transaction_read_only = on",
    );
    let url = url.replace("postgres@", "app@");

    let parameters = "options=-c%20synchronous_commit%3Doff&pgbouncer=true";
    let said = examine(&format!("{url}?{parameters}&target_session_attrs=any"));

    assert_says(
        &said,
        &[
            "WRONG durability distlock.locks is unlogged",
            "fsync is off",
            "the URL lowers synchronous_commit",
            "autovacuum does not run",
            "track_activities is off",
            "may not read pg_stat_activity",
            "from an earlier release",
            "read-only by default",
            "ignored: pgbouncer",
            // None of these is a reason to refuse the server.
            "ok locks",
        ],
    );
}

/// A user that overrides the setting would still get locks after this primary is retired.
#[test]
fn advice_does_not_override_a_read_only_postgres() {
    let server = PostgresServer::start();
    let url = migrated(&server, "shop");
    query(&url, "ALTER DATABASE shop SET default_transaction_read_only = on");

    let found = findings(&url);

    let refusal = found.iter().find(|(finding, _)| finding.contains("or a full disk"));
    let (refusal, _) = refusal.unwrap_or_else(|| panic!("no refusal in {found:#?}"));
    for advice in [remedy(&found, "note hosts"), refusal] {
        assert!(advice.contains("find out why") && !advice.contains(" off "), "{advice}");
    }
}

#[test]
fn role_that_only_reads_postgres_and_tls_that_is_forgone_are_reported() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let port = testkit::free_port();
    let settings = [
        "listen_addresses=127.0.0.1",
        &format!("port={port}"),
        "ssl=on",
        "ssl_cert_file=../server.crt",
        "ssl_key_file=../server.key",
    ];
    let files = [("server.crt", &*certificate), ("server.key", &*key)];
    let server = PostgresServer::start_with(&settings, &files);
    let admin = server.url_at(port, "postgres");
    assert!(
        output(Place::shared().distlock("migrate").env("DISTLOCK_URL", &admin)).status.success()
    );
    query(&admin, "CREATE ROLE analyst LOGIN IN ROLE pg_read_all_data");

    // This address leads to the test's server too, but is no loopback address.
    let said = examine(&format!("postgres://analyst@0.0.0.0:{port}/postgres"));
    assert_says(&said, &["WRONG rights", "distlock TO analyst"]);
    // Another package of the workspace may have turned on the library's TLS.
    let with_tls = distlock::LockClient::builder().url("postgres://db/shop?sslmode=require");
    let lacks_tls = with_tls.build().is_err_and(|error| error.to_string().contains("tls-ring"));
    assert_eq!(said.contains("note encryption"), lacks_tls, "{said}");

    let said = examine(&format!("postgres://postgres@127.0.0.1:{port}/postgres"));
    assert!(said.contains("ok rights") && !said.contains("encryption"), "{said}");
}

#[test]
fn an_old_transaction_of_another_user_of_postgres_is_reported() {
    let server = PostgresServer::start();
    let url = migrated(&server, "shop");
    query(&url, "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA distlock TO app");
    let as_app = url.replace("postgres@", "app@");
    assert_says(&examine(&as_app), &["ok transactions", "ok hosts"]);
    let open = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'";

    let (said, process) = std::thread::scope(|scope| {
        // It ends with an error when it is cancelled.
        scope.spawn(|| testkit::try_postgres_query(&url, "SELECT pg_sleep(120)").is_err());
        let mut looks = (0..10_000).map(|_| query(&url, open));
        let process = looks.find_map(|rows| Some(rows.first()?.get(0)?.to_owned())).unwrap();
        query(
            &url,
            "DO $$ BEGIN FOR n IN 1..10000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$",
        );
        let said = examine(&as_app);
        query(&url, &format!("SELECT pg_cancel_backend({process})"));
        (said, process)
    });

    assert_says(&said, &[&format!("note transactions the transaction of process {process},")]);
}

/// Every later snapshot is as old as the writer's transaction, in whichever database.
#[tokio::test]
async fn the_writer_is_named_rather_than_a_backup_that_began_after_it() {
    let server = PostgresServer::start();
    let url = migrated(&server, "shop");
    let session = async |database: &str, name: &str| {
        let mut session = PostgresProbe::all(&server.url(database)).unwrap().remove(0);
        session.connect().await.unwrap();
        session.ask(&format!("SET application_name = {name}; SELECT 1")).await.unwrap();
        session
    };
    for database in ["shop", "postgres"] {
        let backup = session("shop", "pg_dump").await;
        let writer = session(database, "billing").await;
        let process =
            writer.ask("BEGIN; SELECT pg_backend_pid(), txid_current()").await.unwrap().unwrap();
        backup.ask("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
        query(
            &url,
            "DO $$ BEGIN FOR n IN 1..10000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$",
        );

        let named = format!("process {process}, of the application 'billing'");
        assert_says(&examine(&url), &[&named, "unrelated to locks"]);

        // Not `ROLLBACK`: a probe cannot send a query into an open transaction.
        let end_both = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity \
                        WHERE application_name IN ('pg_dump', 'billing')";
        assert_eq!(query(&url, end_both).len(), 2);
    }
}

#[test]
fn printed_commands_reach_the_database_of_the_locks_and_spare_other_users() {
    let (place, server) = (Place::shared(), PostgresServer::start());
    let user = r#""Lock's $x\y""#;
    query(&server.url("postgres"), &format!("CREATE ROLE app LOGIN; CREATE ROLE {user} LOGIN"));
    for (database, encoded) in [("shop", "shop"), ("Bob's a=b", "Bob%27s%20a%3Db")] {
        query(&server.url("postgres"), &format!("CREATE DATABASE \"{database}\""));
        let admin = server.url(encoded);
        query(&admin, "CREATE TABLE carts AS SELECT 1 AS id; GRANT ALL ON carts TO app");
        assert!(output(place.distlock("migrate").env("DISTLOCK_URL", &admin)).status.success());
        query(&admin, "ALTER TABLE distlock.locks SET UNLOGGED");
        query(&admin, "REVOKE SELECT ON pg_stat_activity FROM PUBLIC");
        let url = admin.replace("postgres@", "Lock%27s%20%24x%5Cy:hunter2@");
        let said = text(&output(place.distlock("doctor").env("DISTLOCK_URL", &url)).stdout);
        assert!(!said.contains("hunter2"), "{said}");

        assert_eq!(run_printed_commands(&said), 3, "{said}");
        server.restart();

        let said = examine(&url);
        assert!(said.contains("ok locks") && !said.contains("psql"), "{said}");
        let as_app = admin.replace("postgres@", "app@");
        query(&as_app, "INSERT INTO carts VALUES (2)");
        assert_eq!(query(&as_app, "SELECT id FROM carts").len(), 2);
        assert!(testkit::try_postgres_query(&as_app, "SELECT FROM pg_stat_activity").is_err());
    }
}

/// A pooler gives the session that ran the command to the application next.
#[test]
fn printed_command_leaves_no_timeout_in_a_session_of_a_pooler() {
    let direct = migrated(&PostgresServer::shared(), "pooled_shop");
    query(&direct, "ALTER TABLE distlock.locks SET UNLOGGED");
    let pooled = PostgresServer::pooled_url("pooled_shop");
    let said =
        text(&output(Place::shared().distlock("doctor").env("DISTLOCK_URL", &pooled)).stdout);

    assert_eq!(run_printed_commands(&said), 1, "{said}");

    assert_eq!(query(&pooled, "SHOW lock_timeout")[0].get(0), Some("0"));
    assert!(!examine(&direct).contains("is unlogged"));
}

#[test]
fn roles_of_the_hosts_of_postgres_are_reported() {
    let primary = PostgresServer::start();
    let url = migrated(&primary, "shop");
    let standby = primary.start_standby();
    let both = format!("postgres://postgres@{},{}/shop", standby.host(), primary.host());
    let is_connected = || !query(&url, "SELECT FROM pg_stat_replication").is_empty();
    assert!((0..10_000).any(|_| is_connected()));
    assert_says(&examine(&both), &["ok hosts", "is a standby", "none is synchronous", "ok locks"]);

    query(&standby.url("shop"), "SELECT pg_promote()");
    assert_says(&examine(&both), &["WRONG hosts", "exclude nobody"]);

    query(&url, "ALTER SYSTEM SET synchronous_standby_names = 'standby'");
    primary.restart();
    // So that the check of locks does not wait for the standby.
    let said = examine(&format!("{url}?options=-c%20synchronous_commit%3Dlocal"));
    assert_says(&said, &["WRONG replicas commits wait for a standby"]);
}

#[test]
fn missing_synchronous_standby_of_postgres_is_reported_beside_another_standby() {
    let primary = PostgresServer::start();
    let url = migrated(&primary, "shop");
    query(&url, "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA distlock TO app");
    query(&url, "CREATE ROLE monitor LOGIN IN ROLE app, pg_read_all_stats");
    let _standby = primary.start_standby();
    // So that the check of locks does not wait for a standby.
    let local = format!("{url}?options=-c%20synchronous_commit%3Dlocal");
    let (right, wrong) = ("ok replicas", "WRONG replicas commits wait for");
    let hidden = "note replicas standbys: standby; their state is hidden";
    for (names, state, to_monitor, to_app) in [
        ("standby", "sync", right, hidden),
        ("missing", "async", wrong, hidden),
        ("ANY 1 (missing, standby)", "quorum", right, hidden),
        ("FIRST 2 (missing, standby)", "sync", wrong, wrong),
        ("any 2(missing, standby)", "quorum", wrong, wrong),
        ("2 (missing, standby)", "sync", wrong, wrong),
        // Here the number is a standby's name.
        ("2, standby", "sync", right, hidden),
    ] {
        query(&url, &format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        query(&url, "SELECT pg_reload_conf()");
        let applied = format!(
            "SELECT FROM pg_stat_replication WHERE sync_state = '{state}' \
             AND current_setting('synchronous_standby_names') = '{names}'"
        );
        until("the setting applies", || !query(&url, &applied).is_empty());

        for (user, expected) in [("monitor@", to_monitor), ("app@", to_app)] {
            let said = examine(&local.replace("postgres@", user));
            assert!(said.contains(expected), "{names}, as {user}: {said}");
        }
    }
}
