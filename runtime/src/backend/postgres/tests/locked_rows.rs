//! Tests with rows that another transaction keeps locked.

use futures_util::future::join_all;

use super::*;
use crate::backend::contract::{LEASE, eventually, hold, lock};
use crate::backend::{Acquired, Lock, Renewal, Renewed, StoreErrorKind};
use crate::options::LockKind;
use crate::util::instance::Instance;

/// Locks the rows that meet `condition`, for as long as the session lives.
async fn lock_rows(database: &Database, condition: &str) -> tokio_postgres::Client {
    let session = session(&database.url).await;
    let lock = format!("BEGIN; SELECT FROM distlock.locks WHERE {condition} FOR UPDATE");
    session.batch_execute(&lock).await.unwrap();
    session
}

/// More rows are locked than could each be waited for within the response timeout.
#[tokio::test]
async fn renewals_of_other_rows_succeed_beside_many_locked_ones() {
    for database in [Database::new(), Database::pooled()] {
        let channel = database.backend().open().await.unwrap();
        let owner = |number| if number % 20 == 0 { "free" } else { "locked" };
        let locks: Vec<_> = (0..100).map(|it| lock(&format!("k{it}"), owner(it))).collect();
        for lock in &locks {
            hold(&*channel, lock).await;
        }
        let other = lock_rows(&database, "owner = 'locked'").await;
        let batch: Vec<_> = locks.iter().map(|it| Renewal::new(it.clone(), LEASE)).collect();
        let expected =
            |it: &Lock| if &*it.owner == "free" { Renewed::Renewed } else { Renewed::Unanswered };

        // The second time, the client knows which rows are locked.
        for _ in 0..2 {
            let answers = channel.renew(&batch).await.unwrap();
            assert_eq!(answers, locks.iter().map(expected).collect::<Vec<_>>());
        }
        let error = channel.renew(&batch[1..3]).await.unwrap_err();
        assert_eq!(error.kind, StoreErrorKind::Unavailable);
        assert!(error.message.contains("another transaction"), "{error}");
        assert!(channel.is_open());

        other.batch_execute("COMMIT").await.unwrap();
        assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Renewed; 100]);
    }
}

/// The rows may be locked by an earlier attempt of the same renewals, whose commit is slow. With a
/// commit for each lock, a disk that slow would need longer than their lease.
#[tokio::test]
async fn renewals_share_a_commit_beside_locked_rows_and_afterwards() {
    for (database, kind) in [
        (Database::new(), LockKind::Exclusive),
        (Database::new(), LockKind::Shared),
        (Database::pooled(), LockKind::Exclusive),
    ] {
        let channel = database.backend().open().await.unwrap();
        let owner = Instance::named("ours").new_owner_of(kind.limit());
        let locks = (10..30).map(|at| Lock { kind, ..lock(&format!("k{at}"), &owner) });
        let batch: Vec<_> = locks.map(|lock| Renewal::new(lock, 2 * LEASE)).collect();
        for renewal in &batch {
            hold(&*channel, &renewal.lock).await;
        }
        let commits = |condition: &str| {
            let writers =
                format!("SELECT DISTINCT xmin::text FROM distlock.locks WHERE {condition}");
            query(&database.url, &writers).len()
        };
        let other = lock_rows(&database, "key < 'k20'").await;

        let answers = channel.renew(&batch).await.unwrap();

        assert_eq!(answers, [[Renewed::Unanswered; 10], [Renewed::Renewed; 10]].concat());
        assert_eq!(commits("key >= 'k20'"), 1, "{kind:?}");

        other.batch_execute("COMMIT").await.unwrap();
        assert_eq!(channel.renew(&batch[..10]).await.unwrap(), [Renewed::Renewed; 10]);
        assert_eq!(commits("key < 'k20'"), 1, "{kind:?}");
    }
}

/// A lock whose lease is over, and whose row another transaction has locked.
async fn free_but_locked(database: &Database, key: &str) -> tokio_postgres::Client {
    query(&database.url, &format!("INSERT INTO distlock.locks VALUES ('{key}', 'ended', now())"));
    lock_rows(database, "true").await
}

#[tokio::test]
async fn a_call_that_waits_for_a_row_lets_later_calls_pass_and_then_succeeds() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let other = free_but_locked(&database, "locked").await;

    let later = async {
        hold(&*channel, &lock("free", "ours")).await;
        other.batch_execute("COMMIT").await.unwrap();
    };
    let (waiting, ()) = tokio::join!(channel.acquire(&lock("locked", "ours"), LEASE), later);

    assert_eq!(waiting.unwrap(), Acquired::Granted);
}

#[tokio::test]
async fn an_acquire_that_waits_for_a_row_does_not_take_effect_after_its_release() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let (ours, other) = (lock("k", "ours"), free_but_locked(&database, "k").await);
    // The row becomes free while the release waits for it, after the acquire has given way.
    let unlock = async {
        let waits = "SELECT FROM pg_stat_activity WHERE datname = current_database() \
                     AND wait_event_type = 'Lock' AND query LIKE '%release%'";
        eventually("the release waits", || !query(&database.url, waits).is_empty()).await;
        other.batch_execute("COMMIT").await.unwrap();
    };
    let (acquiring, releasing) = (channel.acquire(&ours, LEASE), channel.release(&ours, CLAIM));
    let calls = tokio::spawn(async { tokio::join!(acquiring, releasing) });

    unlock.await;

    let (acquired, released) = calls.await.unwrap();
    assert_eq!(acquired.unwrap_err().kind, StoreErrorKind::Unavailable);
    released.unwrap();
    assert_eq!(database.get("k"), None);
}

/// Others' commits take their time, and a lock that is merely busy must not fail for that.
#[tokio::test]
async fn calls_for_one_key_from_many_sessions_all_get_through() {
    let database = Database::new();
    let slow = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS \
                $$ BEGIN PERFORM pg_sleep(0.1); RETURN NULL; END $$; \
                CREATE TRIGGER slow AFTER DELETE ON distlock.places EXECUTE FUNCTION slow()";
    query(&database.url, slow);
    let releases = (0..8).map(|number| {
        let backend = database.backend();
        async move { backend.open().await?.release(&lock("k", &number.to_string()), CLAIM).await }
    });
    for outcome in join_all(releases).await {
        outcome.unwrap();
    }
}
