//! Many clients at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use mysql_async::prelude::Queryable;

use super::Database;
use crate::backend::contract::{CLAIM, LEASE, TestStore, lock};
use crate::backend::{Issued, Released, StoreResult};

/// Several clients compete for one lock and get fencing tokens, while another connection keeps
/// deleting the free row. No database error may reach them, and tokens must follow grant order.
async fn fight(database: &Database) {
    let last = Arc::new(AtomicU64::new(0));
    let clients = (0..CLIENTS).map(|client| {
        let (backend, last) = (database.backend(), Arc::clone(&last));
        tokio::spawn(async move {
            let channel = backend.open().await?;
            for round in 0..ROUNDS {
                let ours = lock("k", &format!("{client}/{round}"));
                let token = loop {
                    match channel.issue_token(&ours, Some(LEASE)).await? {
                        Issued::Token(token) => break token,
                        Issued::HeldBy(_) | Issued::Gone => {}
                    }
                };
                let before = last.swap(token, Ordering::SeqCst);
                assert!(token > before, "{token} after {before}");
                assert_eq!(channel.release(&ours, CLAIM).await?, Released::Freed);
            }
            StoreResult::Ok(())
        })
    });
    let clients: Vec<_> = clients.collect();
    let mut cleaner = database.connect().await;
    cleaner.query_drop("SET SESSION autocommit = 1").await.unwrap();
    let cleaning = tokio::spawn(async move {
        loop {
            // Ignore conflicts with the clients' transactions.
            let _ = cleaner.query_drop("DELETE FROM distlock_locks WHERE owner = ''").await;
        }
    });
    for outcome in join_all(clients).await {
        outcome.unwrap().unwrap();
    }
    cleaning.abort();
}

#[tokio::test]
async fn clients_that_fight_for_a_lock_get_it_in_turn() {
    fight(&Database::new()).await;
}

/// Each connection applies its own session settings.
#[tokio::test]
async fn the_defaults_of_the_server_do_not_matter() {
    let database = Database::on_own_server();
    database.run(
        "SET GLOBAL TRANSACTION ISOLATION LEVEL SERIALIZABLE; \
         SET GLOBAL autocommit = 0, time_zone = '+05:30', sql_mode = 'ANSI'; \
         /*M! SET GLOBAL sql_mode = 'ORACLE,EMPTY_STRING_IS_NULL,SIMULTANEOUS_ASSIGNMENT' */",
    );
    fight(&database).await;
    let channel = database.backend().open().await.unwrap();
    let ours = lock("k", "ours");
    channel.acquire(&ours, LEASE).await.unwrap();
    let holder = channel.inspect(&ours.key).await.unwrap().unwrap();
    assert!(holder.remaining > LEASE / 2 && holder.remaining <= LEASE, "{holder:?}");
}

const CLIENTS: usize = 8;
const ROUNDS: usize = 25;
