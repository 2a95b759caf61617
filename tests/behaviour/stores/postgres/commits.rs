//! Which requests share a commit, and what holds while commits are slow.

use std::collections::BTreeSet;
use std::time::Duration;

use distlock::{LockClient, LockError, LockGuard};
use futures_util::future::join_all;
use testkit::{PostgresServer, Proxy, StoreServer, eventually, patient, postgres_query};
use tokio::task::JoinSet;

use super::{begin, client, new_database, value};
use crate::common::{LONG, LockText, RENEWED, literal, ms, renews};

/// A single try, which is fenced for odd keys.
fn try_key(
    client: &LockClient,
    at: usize,
) -> impl Future<Output = Result<LockGuard, LockError>> + use<> {
    let request = client.on(&format!("k{at}")).lease(10 * LONG).wait(Duration::ZERO);
    if at.is_multiple_of(2) { request } else { request.fencing() }.acquire()
}

async fn connected(url: &str) -> LockClient {
    patient(url).connect_timeout(LONG).response_timeout(LONG).wait(LONG).connect().await.unwrap()
}

/// How many transactions have written the locks.
fn commits(url: &str) -> usize {
    value(url, "SELECT count(DISTINCT xmin::text) FROM distlock.locks").parse().unwrap()
}

#[tokio::test]
async fn exclusive_acquires_of_one_moment_share_a_commit() {
    let server = PostgresServer::shared();
    for is_pooled in [false, true] {
        let name = new_database(&server).await;
        let url = if is_pooled { PostgresServer::pooled_url(&name) } else { server.url(&name) };
        let client = connected(&url).await;

        let guards = join_all((0..48).map(|at| try_key(&client, at))).await;

        assert!(guards.iter().all(Result::is_ok), "{guards:?}");
        let mut tokens = BTreeSet::new();
        for fenced in guards.iter().flatten().skip(1).step_by(2) {
            assert!(tokens.insert(fenced.fencing_token().await.unwrap()));
        }
        let commits = commits(&server.url(&name));
        assert!(commits <= 5, "{commits} commits");
    }
}

#[tokio::test]
async fn acquires_that_arrive_one_by_one_behind_slow_commits_share_the_next() {
    let server = StoreServer::start("postgres").unwrap();
    let url = server.url_by(&server.addresses());
    client(&url).await;
    let proxy = Proxy::blind(server.addresses()[0]);
    let (client, mut calls) = (connected(&server.url_by(&[proxy.address()])).await, JoinSet::new());
    proxy.stall();

    for at in 0..48 {
        calls.spawn(try_key(&client, at));
        tokio::time::sleep(ms(2)).await;
    }
    proxy.heal();

    let _guards: Vec<_> = calls.join_all().await.into_iter().map(Result::unwrap).collect();
    assert!(commits(&url) <= 6, "{} commits", commits(&url));
}

#[tokio::test]
async fn writers_in_a_batch_do_not_join_readers() {
    let server = PostgresServer::shared();
    let url = server.url(&new_database(&server).await);
    let (writers, readers, mut reading) = (connected(&url).await, connected(&url).await, vec![]);
    // The keys have no reader, a lone one, or a group.
    for at in 0..24 {
        for _ in 0..at % 3 {
            let request = readers.on(&format!("k{at}")).shared().lease(10 * LONG);
            reading.push(request.acquire().await.unwrap());
        }
    }

    let outcomes = join_all((0..24).map(|at| try_key(&writers, at))).await;

    for (at, outcome) in outcomes.iter().enumerate() {
        let expected = if at % 3 == 0 { None } else { Some(true) };
        assert_eq!(outcome.as_ref().err().map(LockError::is_busy), expected, "{at}: {outcome:?}");
    }
}

#[tokio::test]
async fn blocked_row_in_a_batch_costs_only_its_own_key() {
    let server = PostgresServer::shared();
    let url = server.url(&new_database(&server).await);
    let client = connected(&url).await;
    let other = begin(&url, "INSERT INTO distlock.locks VALUES ('k7', 'ended', now())").await;

    let mut calls: Vec<_> = (0..24).map(|at| tokio::spawn(try_key(&client, at))).collect();

    let blocked = calls.remove(7);
    let _guards: Vec<_> =
        join_all(calls).await.into_iter().map(|it| it.unwrap().unwrap()).collect();
    assert!(!blocked.is_finished());
    other.batch_execute("COMMIT").await.unwrap();
    drop(blocked.await.unwrap().unwrap());
}

/// The waiters' requests keep the driver's connection busy for longer than the lease.
#[tokio::test]
async fn lock_is_renewed_while_slow_requests_of_waiters_are_ahead() {
    let server = PostgresServer::start();
    let url = server.url("postgres");
    let keys = (0..100).map(|at| literal(&format!("k{at}")));
    let theirs = client(&url).await.lock_all(keys.clone()).wait(LONG).lease(10 * LONG);
    let _theirs = theirs.acquire().await.unwrap();
    let slow = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS \
                $$ BEGIN PERFORM pg_sleep(0.3); RETURN NULL; END $$; \
                CREATE TRIGGER slow AFTER INSERT ON distlock.places EXECUTE FUNCTION slow()";
    postgres_query(&url, slow);
    let client = connected(&format!("{url}?application_name=ours")).await;
    let _waiters: JoinSet<_> = keys.map(|key| client.lock(key).acquire()).collect();
    let has_queue = async || value(&url, "SELECT count(*) > 1 FROM distlock.places") == "t";
    eventually("the waiters queue", LONG, has_queue).await;
    let sessions = "SELECT array_agg(pid ORDER BY pid) FROM pg_stat_activity \
                    WHERE application_name LIKE 'ours%'";
    let before = value(&url, sessions);

    let own = client.on("own").lease(4 * RENEWED).acquire().await.unwrap();

    tokio::select! {
        () = renews(&client, 1) => {}
        () = own.lost() => panic!("the lock was lost"),
    }
    assert_eq!(value(&url, sessions), before, "a connection was replaced");
}
