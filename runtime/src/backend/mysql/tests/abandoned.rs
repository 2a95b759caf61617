//! A restarted server gives the ids of a client's former sessions to other clients.

use std::sync::Arc;

use mysql_async::prelude::Queryable;

use super::Database;
use crate::backend::Backend;
use crate::backend::contract::{Contender, LEASE, TestStore, eventually, lock};

/// Returns a backend that has lost two sessions in a restart, and an id above theirs.
async fn after_a_restart(database: &Database) -> (Arc<dyn Backend>, u32) {
    // Skip the low ids, which the test kit uses while it restarts the server.
    while database.connect().await.id() < 20 {}
    let backend = database.backend();
    let caller = backend.open().await.unwrap();
    let driver = Contender::on(Arc::clone(&backend)).await;
    let above = database.connect().await.id();
    database.restart_server();
    for channel in [&*caller, driver.channel()] {
        channel.acquire(&lock("k", "ours"), LEASE).await.unwrap_err();
    }
    (backend, above)
}

/// Starts a long statement that looks like one of ours in each new session, up to the id `last`. Returns
/// their number.
async fn start_statements(database: &Database, last: u32) -> usize {
    let mut count = 0;
    loop {
        let mut conn = database.connect().await;
        if conn.id() > last {
            return count;
        }
        tokio::spawn(async move { conn.query_drop("SELECT SLEEP(60) AS distlock").await });
        count += 1;
    }
}

#[tokio::test]
async fn statements_under_former_ids_keep_a_client_away_only_once_they_hang() {
    let database = Database::on_own_server();
    for _ in 0..20 {
        let (backend, last) = after_a_restart(&database).await;
        let count = start_statements(&database, last).await;
        let all_run = |condition: &str| {
            let running = format!(
                "SELECT id FROM information_schema.processlist \
                 WHERE info LIKE 'SELECT SLEEP%' AND {condition}"
            );
            database.run(&running).len() == count
        };
        eventually("all statements have begun", || all_run("TRUE")).await;

        let while_young = backend.open().await;

        // On a slow machine, the statements may have aged meanwhile. That round proves nothing.
        if !all_run("time = 0") {
            database.restart_server();
            continue;
        }
        while_young.unwrap().retire("k");
        eventually("all statements hang", || all_run("time > 0")).await;
        let error = backend.open().await.unwrap_err();
        assert!(error.message.contains("still running"), "{error}");
        return;
    }
    panic!("no session was opened within a second");
}
