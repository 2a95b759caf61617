//! A server that is no longer the primary grants nothing, not even to a user with all rights.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use distlock::LockErrorKind;
use testkit::{MariadbServer, mysql_query as query, patient, server_folder, woken_within};

use super::shop;
use crate::common::{LONG, LockText, RENEWED};

/// The settings by which an operator demotes this server while it runs.
fn demotions(server: &MariadbServer) -> &'static [&'static str] {
    if server.is_mariadb() {
        &["read_only", "tx_read_only"]
    } else {
        &["read_only", "transaction_read_only", "offline_mode", "super_read_only"]
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn demoted_server_is_left_for_its_successor() {
    let (former, successor) = (MariadbServer::start(), MariadbServer::shared());
    let former_url = shop(&former, "roles").await;
    let rival = patient(shop(successor, "roles").await).connect().await.unwrap();
    let _rivals = rival.on("taken").lease(LONG).acquire().await.unwrap();
    // The link plays the name that a failover moves to the new primary.
    let folder = server_folder();
    let link = folder.path().join("primary");
    let url = format!("mysql://root@localhost/roles?socket={}", link.display());

    for setting in demotions(&former) {
        symlink(former.socket(), &link).unwrap();
        let client = patient(&url).connect().await.unwrap();
        let held = client.on(setting).lease(RENEWED).acquire().await.unwrap();
        query(&former_url, &format!("SET GLOBAL {setting} = 1"));
        fs::remove_file(&link).unwrap();
        symlink(successor.socket(), &link).unwrap();

        let call = client.on("taken").wait(Duration::ZERO).retry_errors(LONG).acquire().await;

        assert_eq!(call.expect_err(setting).kind(), LockErrorKind::Timeout, "{setting}");
        woken_within(LONG, held.lost()).await.expect(setting);
        let written = query(&former_url, "SELECT 1 FROM distlock_locks WHERE name = 'taken'");
        assert!(written.is_empty(), "{setting}: a write that no replica has");
        query(&former_url, &format!("SET GLOBAL {setting} = 0"));
        fs::remove_file(&link).unwrap();
    }
}

#[tokio::test]
async fn replica_is_named_and_gets_no_tables() {
    let server = MariadbServer::start();
    query(&server.url("mysql"), "CREATE DATABASE bare");
    let with_tables = shop(&server, "shop").await;
    query(&server.url("mysql"), "SET GLOBAL read_only = 1");

    let connecting = patient(&with_tables).connect().await.unwrap_err();
    let migrating = patient(server.url("bare")).build().unwrap().migrate().await.unwrap_err();

    for error in [connecting, migrating] {
        assert!(error.to_string().contains("not the primary (read_only"), "{error}");
    }
    assert!(query(&server.url("bare"), "SHOW TABLES").is_empty());
    // With the tables there, an instance may start during a failover.
    patient(with_tables).build().unwrap().migrate().await.unwrap();
}
