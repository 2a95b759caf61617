//! Tests with a user that has only the documented permissions.

use std::process::{Command, Output};

use super::*;
use crate::backend::contract::{LEASE, hold, kind_of, lock};
use crate::backend::{Issued, Renewal, Renewed, StoreErrorKind};

/// The manual's section on PostgreSQL, without the grants that the same page prints for MySQL.
fn manual() -> &'static str {
    testkit::section(include_str!("../../../../docs/sql.md"), "PostgreSQL")
}

/// Returns the line or the inline code of that section that starts with `beginning`.
fn documented(beginning: &str) -> &'static str {
    let mut parts = manual().split(['\n', '`']);
    parts.find(|part| part.starts_with(beginning)).unwrap()
}

/// Runs the documented command that creates the tables.
fn pipe_into_psql(server: &PostgresServer, user: &str) -> Output {
    run_as(server, user, documented("cat "))
}

/// Runs a shell command in the repository. PostgreSQL's programs connect to `server` as `user`.
fn run_as(server: &PostgresServer, user: &str, command: &str) -> Output {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).current_dir(testkit::repository());
    // Some of these, such as PGHOSTADDR, would lead to another server than that of PGHOST.
    testkit::remove_variables(&mut shell, "PG");
    shell.env("PGHOST", server.folder()).env("PGPORT", "5432").env("PGUSER", user);
    shell.output().unwrap()
}

fn as_user(name: &str, database: &Database) -> Arc<dyn Backend> {
    let url = database.url.replace("postgres@", &format!("{name}:secret@"));
    Arc::new(PostgresBackend::new(patient(&url)))
}

#[tokio::test]
async fn a_user_needs_only_the_documented_permission() {
    let server = Arc::new(PostgresServer::start());
    query(&server.url("postgres"), "CREATE DATABASE shop");
    let database = Database { url: server.url("shop"), pooled_url: None, server };
    query(
        &database.url,
        "CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE ROLE billing LOGIN; \
         CREATE TABLE invoices AS SELECT 1 AS total; GRANT ALL ON invoices TO app, billing",
    );

    let failed = pipe_into_psql(&database.server, "app");
    assert_eq!(failed.status.code(), Some(3), "an error in the script: {failed:?}");
    let created = pipe_into_psql(&database.server, "postgres");
    assert!(created.status.success(), "{created:?}");
    let ours = lock("k", "host:1/0123456789abcdef0123456789abcdef");
    let channel = as_user("app", &database).open().await.unwrap();
    let refused = channel.acquire(&ours, LEASE).await.unwrap_err();
    assert_eq!(refused.kind, StoreErrorKind::Permanent);
    assert!(refused.message.contains("GRANT USAGE ON SCHEMA distlock"), "{refused}");

    query(&database.url, documented("GRANT USAGE"));
    let upgraded = pipe_into_psql(&database.server, "postgres");
    assert!(upgraded.status.success(), "{upgraded:?}");
    database.server.restart();

    let contender = Contender::on(as_user("app", &database)).await;
    assert!(contender.channel().delivers_events());
    hold(contender.channel(), &ours).await;
    assert_eq!(query(&database.url, documented("SELECT convert_from"))[0].get(0), Some("k"));
    for next in [lock("k", "next"), lock("k", "host:1/0123456789abcdef0123456789abcdee+3")] {
        contender.contend(&next).await;
        contender.channel().acquire(&next, LEASE).await.unwrap();
        contender.channel().release(&next, CLAIM).await.unwrap();
    }
    let renewals = [Renewal::new(ours.clone(), LEASE)];
    assert_eq!(contender.channel().renew(&renewals).await.unwrap(), [Renewed::Renewed]);
    contender.channel().issue_token(&ours, None).await.unwrap();
    contender.channel().wake(&ours.key, CLAIM).await.unwrap();
    let admin = as_user("app", &database).open().await.unwrap().into_admin().unwrap();
    admin.look(&ours.key, 9).await.unwrap();
    admin.list(&"".into(), "".into()).await.unwrap();
    admin.replace(None, &lock("k", "other"), LEASE).await.unwrap();
    admin.announce(&ours.key).await.unwrap();
    as_user("app", &database).migrate().await.unwrap();

    // The other documented way: the application migrates in a schema of its own.
    query(&database.url, "DROP SCHEMA distlock CASCADE");
    query(&database.url, documented("CREATE SCHEMA"));
    as_user("app", &database).migrate().await.unwrap();
    database.server.restart();
    hold(&*as_user("app", &database).open().await.unwrap(), &ours).await;

    for (login, total) in [("app@", "2"), ("billing@", "3")] {
        let url = database.url.replace("postgres@", login);
        let rows = query(&url, "UPDATE invoices SET total = total + 1 RETURNING total");
        assert_eq!(rows[0].get(0), Some(total));
    }
}

#[tokio::test]
async fn application_with_the_documented_grants_makes_a_dump_that_can_be_restored() {
    let database = shop_with_locks();
    let ours = lock("k", "ours");
    hold(&*as_user("app", &database).open().await.unwrap(), &ours).await;
    let blocks = testkit::code_blocks(manual());
    for (_, grants) in blocks.filter(|(_, code)| code.starts_with("GRANT ")) {
        query(&database.url, grants);
    }
    database.server.restart();

    dump_and_restore(&database, "");

    assert_eq!(query(&database.url, "SELECT FROM distlock.locks").len(), 1);
    assert_shop_works(&database).await;
}

#[tokio::test]
async fn dump_without_the_schema_needs_the_set_up_again() {
    let database = shop_with_locks();

    dump_and_restore(&database, documented("--exclude-schema"));

    let channel = as_user("app", &database).open().await.unwrap();
    assert_eq!(
        kind_of(channel.acquire(&lock("k", "ours"), LEASE).await),
        StoreErrorKind::Permanent
    );
    set_up(&database);
    assert_shop_works(&database).await;
}

/// A database with a table that `app` owns and `billing` uses, and with distlock's tables.
fn shop_with_locks() -> Database {
    let server = Arc::new(PostgresServer::start());
    query(&server.url("postgres"), "CREATE DATABASE shop");
    let database = Database { url: server.url("shop"), pooled_url: None, server };
    query(
        &database.url,
        "CREATE ROLE app LOGIN; CREATE ROLE billing LOGIN; \
         CREATE TABLE invoices AS SELECT 1 AS total; \
         ALTER TABLE invoices OWNER TO app; GRANT ALL ON invoices TO billing",
    );
    set_up(&database);
    database
}

/// Creates distlock's tables as an administrator, and lets `app` take locks.
fn set_up(database: &Database) {
    let created = pipe_into_psql(&database.server, "postgres");
    assert!(created.status.success(), "{created:?}");
    query(&database.url, documented("GRANT USAGE"));
}

/// Dumps the database as `app`, with these `options`, and replaces it by that dump.
fn dump_and_restore(database: &Database, options: &str) {
    let (pg_dump, file) = (PostgresServer::pg_dump(), database.server.folder().join("dump.sql"));
    for (user, command) in [
        ("app", format!("'{}' {options} shop -f '{}'", pg_dump.display(), file.display())),
        ("postgres", "dropdb --force shop && createdb shop".to_owned()),
        ("postgres", format!("psql -v ON_ERROR_STOP=1 shop -f '{}'", file.display())),
    ] {
        let output = run_as(&database.server, user, &command);
        assert!(output.status.success(), "{command}: {output:?}");
    }
}

/// Checks locks and both applications of [`shop_with_locks`], after a restart.
async fn assert_shop_works(database: &Database) {
    database.server.restart();
    let (channel, ours) = (as_user("app", database).open().await.unwrap(), lock("new", "ours"));
    hold(&*channel, &ours).await;
    let issued = channel.issue_token(&ours, None).await.unwrap();
    assert!(matches!(issued, Issued::Token(_)), "{issued:?}");
    for (login, total) in [("app@", "2"), ("billing@", "3")] {
        let url = database.url.replace("postgres@", login);
        let rows = query(&url, "UPDATE invoices SET total = total + 1 RETURNING total");
        assert_eq!(rows[0].get(0), Some(total));
    }
}

/// A migration tool that works under a role of its own, which does not own distlock's functions.
#[test]
fn a_copied_migration_leaves_the_tool_its_history_and_its_role() {
    let server = PostgresServer::start();
    let (url, files) = (server.url("postgres"), migrate::statements());
    query(
        &url,
        "CREATE ROLE shop; CREATE ROLE locks; CREATE ROLE tool LOGIN IN ROLE shop, locks; \
         CREATE SCHEMA distlock AUTHORIZATION locks; \
         GRANT USAGE ON SCHEMA distlock TO shop; GRANT CREATE ON SCHEMA public TO shop; \
         SET ROLE shop; CREATE TABLE history (version int)",
    );
    query(&url, &format!("SET ROLE locks; {files}"));

    let mut docs_of_migrate = include_str!("../../../client/mod.rs").split('`');
    let end = docs_of_migrate.find(|code| code.starts_with("SET LOCAL ROLE")).unwrap();
    query(
        &url.replace("postgres@", "tool@"),
        &format!(
            "SET ROLE shop; BEGIN; {files}; {end}; INSERT INTO history VALUES (1); COMMIT; \
             CREATE TABLE later ()"
        ),
    );
    server.restart();

    let owner = "SELECT tableowner FROM pg_tables, history WHERE tablename = 'later'";
    assert_eq!(query(&url, owner)[0].get(0), Some("shop"));
}

#[tokio::test]
async fn who_takes_locks_reaches_nothing_else() {
    let database = Database::new();
    query(&database.url, "CREATE ROLE curious LOGIN; GRANT USAGE ON SCHEMA distlock TO curious");
    let url = database.url.replace("postgres@", "curious@");
    for statement in [
        "SELECT * FROM distlock.locks",
        "DELETE FROM distlock.places",
        "SELECT nextval('distlock.tokens')",
        "SELECT distlock.take('k', 'o', 1)",
        "CREATE TABLE distlock.mine ()",
    ] {
        let error = try_query(&url, statement).unwrap_err();
        let is_denied =
            error.code() == Some(&tokio_postgres::error::SqlState::INSUFFICIENT_PRIVILEGE);
        assert!(is_denied, "{statement}: {error}");
    }
    query(&database.url, "DROP SCHEMA distlock CASCADE");
    assert_eq!(kind_of(as_user("curious", &database).migrate().await), StoreErrorKind::Permanent);
}

/// An application that calls `migrate` at its start, on tables that an administrator has made.
#[tokio::test]
async fn a_user_who_may_not_update_older_tables_is_warned_and_goes_on() {
    let database = Database::new();
    query(&database.url, "CREATE ROLE modest LOGIN; GRANT USAGE ON SCHEMA distlock TO modest");
    let backend = PostgresBackend::new(patient(&database.url.replace("postgres@", "modest@")));

    migrate::migrate_to(&backend.store.shared, migrate::VERSION + 1).await.unwrap();

    let warnings = format!("{:?}", backend.take_warnings());
    assert!(warnings.contains("run migrate as their owner"), "{warnings}");
    assert_eq!(backend.store.shared.version(), migrate::VERSION);
}

#[tokio::test]
async fn an_administrator_may_update_what_the_application_has_made() {
    let database = Database::new();
    let made_by_the_application = "DROP SCHEMA distlock CASCADE; CREATE ROLE maker LOGIN; \
        DO $$ BEGIN EXECUTE format('GRANT CREATE ON DATABASE %I TO maker', current_database()); END $$";
    query(&database.url, made_by_the_application);
    let maker = PostgresBackend::new(patient(&database.url.replace("postgres@", "maker@")));
    maker.migrate().await.unwrap();
    query(&database.url, "DROP TABLE distlock.groups CASCADE");

    query(&database.url, &migrate::statements());

    let channel = maker.open().await.unwrap();
    for id in ["d", "e"] {
        hold(&*channel, &lock("k", &format!("host:1/{}+3", id.repeat(32)))).await;
    }
}
