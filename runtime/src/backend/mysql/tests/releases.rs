//! Releases that are sent in one message.
//!
//! The first request on an idle connection is sent alone. So each test begins with a read, behind
//! which the other requests queue up for the second message.

use futures_util::future::join_all;
use mysql_async::prelude::Queryable;

use super::Database;
use crate::backend::contract::{CLAIM, LEASE, TestStore, lock};
use crate::backend::{Acquired, Channel, Lock, Released};

/// Takes `count` locks.
async fn held(channel: &dyn Channel, count: usize) -> Vec<Lock> {
    let locks: Vec<_> = (0..count).map(|at| lock(&format!("held:{at}"), "ours")).collect();
    for lock in &locks {
        assert_eq!(channel.acquire(lock, 10 * LEASE).await.unwrap(), Acquired::Granted);
    }
    locks
}

async fn release_all(channel: &dyn Channel, locks: &[Lock]) -> Vec<Released> {
    let released = join_all(locks.iter().map(|lock| channel.release(lock, CLAIM))).await;
    released.into_iter().map(Result::unwrap).collect()
}

#[tokio::test]
async fn releases_share_one_update_and_each_has_its_own_result() {
    let database = Database::on_own_server();
    let updates = || -> u64 {
        database.run("SHOW GLOBAL STATUS LIKE 'Com_update'")[0][1]
            .as_ref()
            .unwrap()
            .parse()
            .unwrap()
    };
    let channel = database.backend().open().await.unwrap();
    let mut locks = held(&*channel, 2).await;
    channel.acquire(&lock("taken", "theirs"), 10 * LEASE).await.unwrap();
    locks.splice(1..1, [lock("free", "ours"), lock("taken", "ours")]);
    let (read, before) = (channel.inspect(&"other".into()), updates());

    let (_, released) = tokio::join!(biased; read, release_all(&*channel, &locks));

    assert_eq!(released, [Released::Freed, Released::Gone, Released::Taken, Released::Freed]);
    assert_eq!(updates() - before, 1);
    let owners: Vec<_> = locks.iter().map(|lock| database.get(&lock.key)).collect();
    assert_eq!(owners, [None, None, Some("theirs".to_owned()), None]);
}

#[tokio::test]
async fn release_keeps_its_order_with_the_acquires_of_its_key() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let mut locks = held(&*channel, 2).await;
    let (abandoned, next) = (lock("abandoned", "ours"), lock(&locks[0].key, "next"));
    locks.push(abandoned.clone());

    let (_, before, released, after) = tokio::join!(
        biased;
        channel.inspect(&next.key),
        channel.acquire(&abandoned, LEASE),
        release_all(&*channel, &locks),
        channel.acquire(&next, LEASE),
    );

    assert_eq!((before.unwrap(), after.unwrap()), (Acquired::Granted, Acquired::Granted));
    assert_eq!(released, vec![Released::Freed; 3]);
    assert_eq!(database.get("abandoned"), None);
}

#[tokio::test]
async fn locked_row_delays_only_its_own_release() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let locks = held(&*channel, 4).await;
    let mut other = database.connect().await;
    let locking =
        "START TRANSACTION; SELECT 1 FROM distlock_locks WHERE name = 'held:0' FOR UPDATE";
    other.query_drop(locking).await.unwrap();
    // The row stays locked until the other releases have succeeded.
    let others = async {
        assert_eq!(release_all(&*channel, &locks[1..]).await, vec![Released::Freed; 3]);
        assert_eq!(database.get("held:0").as_deref(), Some("ours"));
        other.query_drop("COMMIT").await.unwrap();
    };

    let (_, delayed, ()) = tokio::join!(
        biased;
        channel.inspect(&locks[0].key),
        channel.release(&locks[0], CLAIM),
        others,
    );

    assert_eq!(delayed.unwrap(), Released::Freed);
    assert!(database.is_empty());
}
