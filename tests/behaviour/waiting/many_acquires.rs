//! More acquires than a database can commit wait in the process, and not on its connection.

use std::cell::Cell;
use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;

use distlock::{LockClient, LockError, LockErrorKind, LockGuard};
use futures_util::future::{join_all, try_join_all};
use testkit::{StoreServer, postgres_query, ran_in_own_process, woken_within};
use tokio::sync::Notify;
use tokio::task::unconstrained;

use super::outage::{Scene, on_servers, runs_unlocked};
use crate::common::{LONG, LockText, SOON, ms, poll_once};
use crate::logged;

on_servers!(callers_who_left_the_queue_cost_no_request: postgres mysql);
on_servers!(release_waits_only_for_what_is_in_flight: postgres mysql etcd);
on_servers!(calls_that_are_not_polled_hold_up_no_other: postgres mysql etcd);
on_servers!(silent_store_ends_all_queued_try_locks: postgres mysql etcd);
on_servers!(try_locks_of_one_key_hold_up_no_other_key: etcd);
on_servers!(acquires_behind_the_release_of_their_key_are_limited_too: etcd);
on_servers!(fewer_acquires_are_in_flight_after_a_timeout: postgres);

/// No store has more acquires in flight.
const IN_FLIGHT: usize = 256;
const CALLS: usize = 4 * IN_FLIGHT;

/// Every other call is fenced. Its first poll takes it to the queue.
async fn call(client: &LockClient, at: usize, wait: Duration) -> Result<LockGuard, LockError> {
    let request = client.on(&format!("free:{at}")).wait(wait).lease(10 * LONG);
    unconstrained(if at.is_multiple_of(2) { request } else { request.fencing() }.acquire()).await
}

/// Returns a function that counts for how many keys of [`call`] the server has got a request.
fn count_keys(server: &StoreServer) -> impl Fn() -> usize {
    let url = server.url_by(&server.addresses());
    if let StoreServer::Postgres(..) = server {
        let recorder = "
            CREATE TABLE public.calls (query text);
            CREATE FUNCTION public.record() RETURNS trigger LANGUAGE plpgsql AS
              'BEGIN INSERT INTO public.calls VALUES (current_query()); RETURN NULL; END';
            CREATE TRIGGER acquires AFTER INSERT ON distlock.locks EXECUTE FUNCTION public.record();
            CREATE TRIGGER releases AFTER DELETE ON distlock.places EXECUTE FUNCTION public.record()";
        postgres_query(&url, recorder);
    }
    move || {
        let statements = match server {
            StoreServer::Mysql(server, _) => server.statements(),
            _ => {
                let rows = postgres_query(&url, "SELECT DISTINCT query FROM public.calls");
                rows.iter().filter_map(|row| row.get(0)).collect()
            }
        };
        // This is `free:` in hexadecimal.
        let keys = statements.split('\'').filter(|literal| literal.contains("667265653a"));
        keys.collect::<HashSet<_>>().len()
    }
}

/// The second wave finds the slots of the first still taken, though their callers have left.
async fn callers_who_left_the_queue_cost_no_request(scene: Scene) {
    let (client, keys) = (scene.connected(LONG).await, count_keys(&scene.server));
    scene.proxies[0].stall();

    for wave in [0..CALLS / 2, CALLS / 2..CALLS] {
        for outcome in join_all(wave.map(|at| call(&client, at, ms(300)))).await {
            let error = outcome.unwrap_err();
            assert_eq!((error.kind(), error.is_busy()), (LockErrorKind::Timeout, false), "{error}");
        }
    }

    scene.proxies[0].heal();
    client.on("next").wait(Duration::ZERO).run(|_| async {}).await.unwrap();
    assert!((1..=IN_FLIGHT).contains(&keys()), "requests for {} keys", keys());
}

async fn release_waits_only_for_what_is_in_flight(scene: Scene) {
    let (client, served) = (scene.connected(LONG).await, Cell::new(0));
    let guard = client.on("own").lease(10 * LONG).acquire().await.unwrap();
    let counted = async |at| {
        let guard = call(&client, at, 10 * LONG).await.unwrap();
        served.set(served.get() + 1);
        guard
    };
    let mut calls = pin!(join_all((0..CALLS).map(counted)));
    assert!(poll_once(calls.as_mut()).await.is_pending());

    tokio::select! {
        biased;
        _ = calls => {}
        released = guard.release() => released.unwrap(),
    }

    assert!(served.get() <= 2 * IN_FLIGHT, "it waited for {} acquires", served.get());
}

/// As when each worker locks its own key in a loop, and drops the guard.
async fn acquires_behind_the_release_of_their_key_are_limited_too(scene: Scene) {
    const WORKERS: usize = 400;
    let (client, served) = (scene.connected(LONG).await, Cell::new(0));
    let own = client.on("own").lease(10 * LONG).acquire().await.unwrap();
    drop(try_join_all((0..WORKERS).map(|at| call(&client, at, 10 * LONG))).await.unwrap());
    let releases_are_done = Notify::new();
    let counted = async |at| {
        let guard = call(&client, at, 10 * LONG).await.unwrap();
        served.set(served.get() + 1);
        releases_are_done.notify_one();
        guard
    };
    let mut calls = pin!(join_all((0..WORKERS).map(counted)));
    let release = async {
        releases_are_done.notified().await;
        own.release().await
    };

    tokio::select! {
        biased;
        released = release => released.unwrap(),
        _ = &mut calls => {}
    }

    assert!(served.get() <= WORKERS / 2, "a release waited for {} acquires", served.get());
}

/// After a timeout each acquire is a commit of its own, and 256 commits would outlast most waits.
async fn fewer_acquires_are_in_flight_after_a_timeout(scene: Scene) {
    let (client, keys) = (scene.connected(SOON).await, count_keys(&scene.server));
    scene.proxies[0].stall();
    client.on("timed-out").try_acquire().await.unwrap_err();
    scene.proxies[0].heal();
    client.on("reconnects").run(|_| async {}).await.unwrap();

    scene.proxies[0].stall();
    join_all((0..IN_FLIGHT).map(|at| call(&client, at, ms(300)))).await;
    scene.proxies[0].heal();

    client.on("next").run(|_| async {}).await.unwrap();
    assert!((1..=32).contains(&keys()), "requests for {} keys", keys());
}

/// As when the consumer of a buffered stream takes a lock of its own.
async fn calls_that_are_not_polled_hold_up_no_other(scene: Scene) {
    let client = scene.connected(LONG).await;
    let mut calls = pin!(join_all((0..2 * IN_FLIGHT).map(|at| call(&client, at, 10 * LONG))));
    assert!(poll_once(calls.as_mut()).await.is_pending());

    client.on("other").run(|_| async {}).await.unwrap();
}

/// etcd gets the requests for one key one at a time, so these try-locks need many round trips.
async fn try_locks_of_one_key_hold_up_no_other_key(scene: Scene) {
    let _held = scene.direct.on("hot").lease(10 * LONG).acquire().await.unwrap();
    let (client, ended) = (scene.connected(LONG).await, Cell::new(0));
    scene.proxies[0].delay_replies(ms(20));
    let try_lock = async |_| {
        assert!(unconstrained(client.on("hot").try_acquire()).await.unwrap().is_none());
        ended.set(ended.get() + 1);
    };
    let mut try_locks = pin!(join_all((0..CALLS).map(try_lock)));
    assert!(poll_once(try_locks.as_mut()).await.is_pending());

    tokio::select! {
        biased;
        _ = try_locks => {}
        others = try_join_all((0..10).map(|at| call(&client, at, 10 * LONG))) => drop(others.unwrap()),
    }

    assert!(ended.get() < CALLS / 2, "the other keys waited for {} try-locks", ended.get());
}

async fn silent_store_ends_all_queued_try_locks(scene: Scene) {
    let client = scene.connected(SOON).await;
    scene.proxies[0].blackhole();

    let single_try = async |at| runs_unlocked(&client, &format!("k{at}"), Duration::ZERO).await;
    let tries = woken_within(LONG, join_all((0..2 * IN_FLIGHT).map(single_try)));

    for outcome in tries.await.unwrap() {
        assert!(outcome.unwrap());
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn slow_postgres_is_logged_once() {
    if ran_in_own_process() {
        return;
    }
    logged::listen();
    let scene = Scene::new("postgres").await;
    let client = scene.connected(LONG).await;
    scene.proxies[0].stall();
    join_all((0..2 * IN_FLIGHT).map(|at| call(&client, at, ms(300)))).await;

    scene.proxies[0].heal();
    for _ in 0..3 {
        client.on("next").run(|_| async {}).await.unwrap();
    }

    let lines = logged::about("the lock store is too slow");
    assert!(matches!(&lines[..], [line] if line.contains("distlock.calls=")), "{lines:?}");
    assert_eq!(logged::about("unavailable"), [""; 0]);
}
