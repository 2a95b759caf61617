//! How many commits a batch of renewals takes.

use mysql_async::Error;
use mysql_async::prelude::Queryable;
use tokio::time::Instant;

use super::Database;
use crate::backend::contract::{LEASE, TestStore, hold, lock};
use crate::backend::mysql::error::is_out_of_time;
use crate::backend::mysql::greeting::NewSession;
use crate::backend::mysql::probes::Probes;
use crate::backend::mysql::row::query;
use crate::backend::{Renewal, Renewed};

/// Makes the database record each row that is updated from now on.
fn record_updates(database: &Database) {
    // `NOW` is the same throughout a statement.
    database.run(
        "CREATE TABLE updated (at DATETIME(6)); \
         CREATE TRIGGER updating AFTER UPDATE ON distlock_locks \
         FOR EACH ROW INSERT INTO updated VALUES (NOW(6))",
    );
}

fn commits(database: &Database) -> usize {
    database.run("SELECT DISTINCT at FROM updated").len()
}

#[tokio::test]
async fn renewals_of_different_leases_share_a_commit() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let batch = [("a", 10), ("b", 30), ("c", 10), ("a", 20)]
        .map(|(key, leases)| Renewal::new(lock(key, "ours"), leases * LEASE));
    for renewal in &batch[1..] {
        hold(&*channel, &renewal.lock).await;
    }
    record_updates(&database);

    assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Renewed; 4]);

    assert_eq!(commits(&database), 1);
    for Renewal { lock, lease, .. } in &batch[1..] {
        let left = channel.inspect(&lock.key).await.unwrap().unwrap().remaining;
        assert!(left <= *lease && left + 5 * LEASE > *lease, "{left:?} of {lease:?}");
    }
}

#[tokio::test]
async fn renewals_share_a_commit_beside_a_locked_row() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let batch = ["a", "b", "c", "d"].map(|key| Renewal::new(lock(key, "ours"), 2 * LEASE));
    for renewal in &batch {
        hold(&*channel, &renewal.lock).await;
    }
    record_updates(&database);
    let mut other = database.connect().await;
    let lock_row = "START TRANSACTION; SELECT 1 FROM distlock_locks WHERE name = 'b' FOR UPDATE";
    other.query_drop(lock_row).await.unwrap();

    let answers = channel.renew(&batch).await.unwrap();

    assert!(answers.iter().map(|it| it.is_renewed()).eq([true, false, true, true]), "{answers:?}");
    assert_eq!(commits(&database), 1);
}

/// A waiter's poll locks the row only briefly, and must not fail the batch.
#[tokio::test]
async fn batch_waits_a_moment_for_a_locked_row() {
    let database = Database::new();
    database.run("INSERT INTO distlock_locks VALUES ('b', 'ours', 0, '2999-01-01')");
    let mut other = database.connect().await;
    other.query_drop("START TRANSACTION; SELECT 1 FROM distlock_locks FOR UPDATE").await.unwrap();
    let mut session = NewSession::open(&database.config()).await.unwrap();
    session.conn.query_drop("SET innodb_lock_wait_timeout = 60").await.unwrap();
    let step = session.tables.renew(&["a", "b"].map(|key| Renewal::new(lock(key, "ours"), LEASE)));
    let message = Probes::default().message([&step].into_iter(), Instant::now());

    let error = query(&mut session.conn, &message).await.unwrap_err();

    assert!(matches!(&error, Error::Server(it) if is_out_of_time(it)), "{error}");
}
