//! Tests of the stored rows: keys, leases, fencing tokens and cleanup.

use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::*;
use crate::backend::contract::{LEASE, eventually, hold, lock};
use crate::backend::{Acquired, Issued, Released};

/// Distinct keys stay distinct, whatever the database's collation and encoding.
#[tokio::test]
async fn keys_stay_distinct_under_any_collation_and_encoding() {
    for options in ["ENCODING 'SQL_ASCII'", "ENCODING 'LATIN1'", "ENCODING 'UTF8'"] {
        let options = format!("TEMPLATE template0 LOCALE 'C' {options}");
        let database = Database::on(PostgresServer::shared(), &options);
        let channel = database.backend().open().await.unwrap();
        for key in ["a", "A", "é", "日本", "😀"] {
            // Instance names may contain the same characters.
            let ours = lock(key, &format!("{key}:1"));
            hold(&*channel, &ours).await;
            assert_eq!(channel.inspect(&ours.key).await.unwrap().unwrap().owner, ours.owner);
        }
    }
}

/// An acquire that waits for another transaction's row lock still gets its full lease.
#[tokio::test]
async fn a_lease_begins_when_the_lock_is_taken() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let [ended, ours] = ["ended", "ours"].map(|owner| lock("k", owner));
    channel.acquire(&ended, Duration::from_millis(1)).await.unwrap();
    eventually("the lease ends", || database.is_empty()).await;
    let client = session(&database.url).await;
    client.batch_execute("BEGIN; DELETE FROM distlock.locks").await.unwrap();
    let ending = async {
        eventually("the other one waits for the row", || {
            let waits = "SELECT FROM pg_stat_activity \
                         WHERE datname = current_database() AND wait_event = 'transactionid'";
            !query(&database.url, waits).is_empty()
        })
        .await;
        sleep(Duration::from_millis(300)).await;
        let begins = Instant::now();
        client.batch_execute("COMMIT").await.unwrap();
        begins
    };
    let (taken, begins) = tokio::join!(channel.acquire(&ours, LEASE), ending);
    assert_eq!(taken.unwrap(), Acquired::Granted);
    let remaining = channel.inspect(&ours.key).await.unwrap().unwrap().remaining;
    let passed = begins.elapsed() + Duration::from_millis(2);
    assert!(remaining + passed >= LEASE, "{remaining:?} left after {passed:?}");
}

/// A release by a non-holder grants a free lock to the next waiter. It must not give away a lock
/// that another owner acquires at the same moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_release_by_a_stranger_takes_the_lock_from_nobody() {
    let database = Database::new();
    let stranger = Contender::on(database.backend()).await;
    let channel = database.backend().open().await.unwrap();
    let taking = tokio::spawn(async move {
        let mut taken = 0;
        while taken < 200 {
            let ours = lock("k", &format!("taker {taken}"));
            if channel.acquire(&ours, LEASE).await.unwrap() == Acquired::Granted {
                let holder = channel.inspect(&ours.key).await.unwrap();
                assert_eq!(holder.map(|holder| holder.owner), Some(Arc::clone(&ours.owner)));
                channel.release(&ours, CLAIM).await.unwrap();
                taken += 1;
            }
        }
    });
    let (waits, nobody) = (lock("k", "waits"), lock("k", "nobody"));
    for keep in [1, 50].into_iter().cycle().map(Duration::from_millis) {
        if taking.is_finished() {
            break;
        }
        stranger.try_contend(&waits, keep).await.unwrap();
        stranger.channel().release(&nobody, CLAIM).await.unwrap();
        stranger.channel().release(&waits, CLAIM).await.unwrap();
    }
    taking.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn fencing_tokens_are_in_the_order_of_the_grants() {
    let database = Database::new();
    let tokens = Arc::new(std::sync::Mutex::new(Vec::new()));
    let takers = (0..8).map(|taker| {
        let (backend, tokens) = (database.backend(), Arc::clone(&tokens));
        async move {
            let channel = backend.open().await.unwrap();
            for number in 0..20 {
                let ours = lock("k", &format!("{taker}:{number}"));
                let token = loop {
                    match channel.issue_token(&ours, Some(LEASE)).await.unwrap() {
                        Issued::Token(token) => break token,
                        _ => tokio::task::yield_now().await,
                    }
                };
                tokens.lock().unwrap().push(token);
                channel.release(&ours, CLAIM).await.unwrap();
            }
        }
    });
    join_all(takers).await;
    let tokens = tokens.lock().unwrap();
    assert!(tokens.len() == 160 && tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
}

fn now_millis() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    now.as_millis().try_into().unwrap()
}

/// Simulates a failover to a server that missed the latest tokens. Tokens use the same scale as in
/// Redis, so they also keep growing when a service moves here from Redis.
#[tokio::test]
async fn fencing_tokens_grow_though_the_last_ones_are_forgotten() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let ours = lock("k", "ours");
    let mut last = 0;
    for _ in 0..3 {
        let Issued::Token(token) = channel.issue_token(&ours, Some(LEASE)).await.unwrap() else {
            panic!()
        };
        assert!(token > last.max(now_millis() * 2048 - 10_000 * 2048), "{token} after {last}");
        last = token;
        query(&database.url, "SELECT setval('distlock.tokens', 1)");
    }
}

#[tokio::test]
async fn rows_of_old_keys_go_away() {
    let database = Database::new();
    let old = "SELECT number::text::bytea, 'host/1', now() - interval '1 hour' FROM generate_series(1, 200) number";
    let insert = format!(
        "INSERT INTO distlock.locks (key, owner, expires) {old};
         INSERT INTO distlock.holders (key, owner, expires, most) SELECT *, 0 FROM ({old}) old;
         INSERT INTO distlock.places (key, owner, expires, channel, session) SELECT *, '', 0 FROM ({old}) old"
    );
    query(&database.url, &insert);
    let channel = database.backend().open().await.unwrap();
    let live = lock("live", "ours");
    hold(&*channel, &live).await;
    let left = "SELECT FROM distlock.locks UNION ALL SELECT FROM distlock.holders UNION ALL SELECT FROM distlock.places";
    // Ordinary use of other keys must be enough to trigger the cleanup.
    for number in 0.. {
        let other = lock(&format!("k:{number}"), "other");
        hold(&*channel, &other).await;
        channel.release(&other, CLAIM).await.unwrap();
        if number % 100 == 0 && query(&database.url, left).len() == 1 {
            break;
        }
        assert!(number < 20_000, "rows stay");
    }
    assert_eq!(channel.release(&live, CLAIM).await.unwrap(), Released::Freed);
}
