//! Tests of migration, user permissions and the cleanup of old rows.

use futures_util::future::join_all;
use testkit::MariadbServer;

use super::Database;
use crate::backend::contract::{CLAIM, LEASE, TestStore, hold, lock};
use crate::backend::mysql::{MysqlBackend, MysqlConfig};
use crate::backend::{Backend, Issued, Released, Renewal, Renewed, Replaced, StoreErrorKind};

/// The manual's section on MySQL, without the grants that the same page prints for PostgreSQL.
fn manual() -> &'static str {
    testkit::section(include_str!("../../../../docs/sql.md"), "MariaDB and MySQL")
}

#[tokio::test]
async fn many_instances_create_the_tables_concurrently() {
    for _ in 0..5 {
        let database = Database::empty();
        let instances = (0..10).map(|_| {
            let backend = database.backend();
            tokio::spawn(async move { backend.migrate().await })
        });
        for outcome in join_all(instances).await {
            outcome.unwrap().unwrap();
        }
        let channel = database.backend().open().await.unwrap();
        let issued = channel.issue_token(&lock("k", "ours"), Some(LEASE)).await.unwrap();
        assert!(matches!(issued, Issued::Token(_)), "{issued:?}");
    }
}

#[tokio::test]
async fn migrate_does_not_panic_on_a_counter_that_is_no_number() {
    let database = Database::new();
    database.run("ALTER TABLE distlock_tokens MODIFY last BIGINT UNSIGNED NULL");
    database.run("UPDATE distlock_tokens SET last = NULL");

    database.backend().migrate().await.unwrap();
}

#[tokio::test]
async fn a_database_without_tables_says_what_to_do() {
    let database = Database::empty();
    let channel = database.backend().open().await.unwrap();
    let error = channel.acquire(&lock("k", "ours"), LEASE).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Permanent);
    assert!(error.message.contains("LockClient::migrate"), "{error}");
}

#[tokio::test]
async fn the_grants_of_the_manual_work_before_the_tables_exist_and_harm_no_other_user() {
    let server = MariadbServer::start();
    let shop = Database::on(&server, "shop");
    shop.run("CREATE TABLE invoices AS SELECT 1 AS total");
    let [app, billing] = ["app", "billing"].map(|user| {
        shop.run(&format!("CREATE USER {user}@'%' IDENTIFIED BY 'its secret'"));
        shop.run(&format!("GRANT SELECT, UPDATE ON invoices TO {user}@'%'"));
        shop.signed_in_as(user)
    });

    for grant in manual().lines().filter(|line| line.starts_with("GRANT ")) {
        shop.run(grant);
    }
    use_everything(&app).await.unwrap();
    server.restart();

    use_everything(&app).await.unwrap();
    for (user, total) in [(app, "2"), (billing, "3")] {
        user.run("UPDATE invoices SET total = total + 1");
        assert_eq!(user.run("SELECT total FROM invoices")[0][0].as_deref(), Some(total));
    }
}

/// The manual's permissions for existing tables are sufficient, and each of them is necessary.
#[tokio::test]
async fn a_user_needs_the_permissions_of_the_manual() {
    let database = Database::new();
    let name = database.name();
    let grants: Vec<_> = manual().lines().filter_map(|line| line.strip_prefix("GRANT ")).collect();
    let grants = grants.iter().filter_map(|grant| grant.split_once(" TO "));
    let grants: Vec<_> = grants.map(|(grant, _)| grant.replace("shop", name)).collect();
    assert_eq!(grants.len(), 2, "{grants:?}");
    // Only creating the tables needs these.
    let grants = [grants[0].replace("CREATE, ", ""), grants[1].replace("CREATE, INSERT, ", "")];
    let grants: Vec<_> = grants.iter().map(String::as_str).collect();

    let user = database.as_user(&grants);
    use_everything(&user).await.unwrap();
    for (at, grant) in grants.iter().enumerate() {
        let (permissions, table) = grant.split_once(" ON ").unwrap();
        for permission in permissions.split(", ") {
            let others: Vec<_> =
                permissions.split(", ").filter(|other| *other != permission).collect();
            let less = format!("{} ON {table}", others.join(", "));
            let mut grants = grants.clone();
            grants[at] = &less;
            let error = use_everything(&database.as_user(&grants)).await.expect_err(permission);
            assert!(error.contains("GRANT"), "{permission}: {error}");
            assert!(!error.contains("secret"), "{permission}: {error}");
        }
    }
}

async fn use_everything(database: &Database) -> Result<(), String> {
    let backend = database.backend();
    let text = |error: crate::backend::StoreError| error.to_string();
    backend.migrate().await.map_err(text)?;
    let admin = backend.open().await.map_err(text)?.into_admin().unwrap();
    let [ours, theirs] = ["ours", "theirs"].map(|owner| lock("k", owner));
    admin.acquire(&ours, LEASE).await.map_err(text)?;
    admin.issue_token(&ours, None).await.map_err(text)?;
    let renewed = admin.renew(&[Renewal::new(ours.clone(), LEASE)]).await.map_err(text)?;
    assert_eq!(renewed, [Renewed::Renewed]);
    assert_eq!(admin.look(&ours.key, 9).await.map_err(text)?.holders.len(), 1);
    let page = admin.list(&"".into(), "".into()).await.map_err(text)?;
    assert_eq!(page.locks.len(), 1);
    let replaced = admin.replace(None, &theirs, LEASE).await.map_err(text)?;
    assert!(matches!(replaced, Replaced::Done { .. }));
    assert_eq!(admin.release(&theirs, CLAIM).await.map_err(text)?, Released::Freed);
    Ok(())
}

#[tokio::test]
async fn rows_of_old_keys_go_away_by_themselves() {
    let database = Database::new();
    database.run(
        "INSERT INTO distlock_locks WITH RECURSIVE old AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM old WHERE n < 900) \
         SELECT CONCAT('old', n), '', 0, UTC_TIMESTAMP(6) - INTERVAL 2 HOUR FROM old",
    );
    let channel = database.backend().open().await.unwrap();
    hold(&*channel, &lock("held", "ours")).await;
    let ours = lock("k", "ours");
    let mut left = 900;
    // A release cleans up with a chance of 1 in 100, so bad luck cannot exhaust this loop.
    for _ in 0..10_000 {
        hold(&*channel, &ours).await;
        channel.release(&ours, CLAIM).await.unwrap();
        let rows = database.run("SELECT COUNT(*) FROM distlock_locks WHERE name LIKE 'old%'");
        left = rows[0][0].as_ref().unwrap().parse().unwrap();
        if left == 0 {
            break;
        }
    }
    assert_eq!(left, 0);
    assert_eq!(database.get("held").as_deref(), Some("ours"));
}

/// Checks in the server's query log that neither keys nor owners appear as plain text.
#[tokio::test]
async fn keys_and_owners_never_appear_verbatim_in_a_statement() {
    let database = Database::new();
    use_everything(&database).await.unwrap();
    let channel = database.backend().open().await.unwrap();
    let ours = lock("'; DROP TABLE a_key; --", "\\'; DROP TABLE an_owner; --");
    hold(&*channel, &ours).await;
    channel.release(&ours, CLAIM).await.unwrap();
    let statements = MariadbServer::shared().statements();
    assert!(statements.contains("distlock_locks") && !statements.contains("DROP TABLE a"));
}

#[tokio::test]
async fn a_wrong_password_is_refused_and_not_shown() {
    let database = Database::new();
    let url = database.as_user(&[]).url().replace("its%20secret", "guessed");
    let settings = database.config().settings;
    let config = MysqlConfig { settings, ..MysqlConfig::from_text(&url).unwrap() };
    let backend = MysqlBackend::new(config);
    let error = backend.open().await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Permanent, "{error}");
    assert!(!format!("{error} {error:?} {backend:?}").contains("guessed"));
}
