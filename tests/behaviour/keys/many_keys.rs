//! What a call with several keys costs, and how long it may hold them.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use distlock::{LockClient, LockErrorKind, LockRequest};
use testkit::{RedisServer, Store, eventually, patient};
use tokio::time::{Instant, sleep};

use crate::common::{LONG, LockText, literal, ms, queued_at};

const MAX_HOLD: Duration = ms(2_000);
const WAIT: Duration = ms(10_000);

fn cart(client: &LockClient) -> LockRequest {
    client.lock_all(["1", "2"].map(literal)).wait(WAIT).max_hold(MAX_HOLD)
}

fn item(number: usize) -> String {
    format!("item:{number:04}")
}

fn items(client: &LockClient, count: usize) -> LockRequest {
    client.lock_all((0..count).map(|number| literal(&item(number)))).wait(LONG).lease(LONG)
}

fn calls_of(server: &RedisServer, command: &str) -> usize {
    let statistics: String = server.run(&["INFO", "commandstats"]);
    let (_, rest) = statistics.split_once(&format!("cmdstat_{command}:calls=")).unwrap();
    rest.split(',').next().unwrap().parse().unwrap()
}

#[tokio::test(start_paused = true)]
async fn max_hold_counts_from_the_start_of_the_locked_function() {
    for (busy, busy_for) in [("1", 1_600), ("2", 1_600), ("2", 3_000), ("2", 9_900)] {
        let store = Store::memory();
        store.put_foreign(busy, "other program", Some(ms(busy_for))).await;
        let mut begun_at = None;

        let body = |_| {
            begun_at = Some(Instant::now());
            pending::<()>()
        };
        let error = cart(&store.client()).run(body).await.unwrap_err();

        let had = begun_at.unwrap_or_else(|| panic!("it never ran: {error}")).elapsed();
        assert_eq!(error.kind(), LockErrorKind::HoldLimit, "{error}");
        assert!((MAX_HOLD - ms(30)..=MAX_HOLD).contains(&had), "{had:?} after {busy_for} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn max_hold_of_a_reentered_key_counts_from_the_start_of_the_locked_function_too() {
    let store = Store::memory();
    store.put_foreign("2", "other program", Some(ms(3_000))).await;
    let client = store.client();

    let outer = client.on("1").run(|_| cart(&client).run(|_| sleep(MAX_HOLD - ms(100))));

    outer.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn key_of_a_call_that_is_polled_no_more_is_free_after_wait_and_max_hold() {
    let store = Store::memory();
    store.put_foreign("2", "other program", Some(LONG)).await;
    let mut call = pin!(cart(&store.client()).acquire());
    tokio::time::timeout(ms(1), call.as_mut()).await.unwrap_err();

    sleep(WAIT).await;
    assert!(store.owner_of("1").await.is_some(), "the body could still have begun");
    sleep(MAX_HOLD).await;

    assert_eq!(store.owner_of("1").await, None);
}

#[tokio::test]
async fn many_busy_keys_cost_few_requests_for_each_key() {
    const KEYS: usize = 200;
    let server = RedisServer::start();
    let [client, other] = [(); 2].map(|()| patient(server.url()).wait(LONG).build().unwrap());
    let mut busy = Vec::new();
    for number in (9..KEYS).step_by(10) {
        busy.push(other.on(&item(number)).lease(LONG).acquire().await.unwrap());
    }
    let before = calls_of(&server, "set");
    let holders = async {
        for guard in busy {
            queued_at(&server, guard.key(), 1).await;
            guard.release().await.unwrap();
        }
    };

    let (outcome, ()) = tokio::join!(items(&client, KEYS).run(|_| async {}), holders);

    outcome.unwrap();
    let sets = calls_of(&server, "set") - before;
    assert!(sets <= 4 * KEYS, "{sets}");
}

#[tokio::test]
async fn keys_of_a_dropped_guard_are_released_in_batches() {
    const KEYS: usize = 2_000;
    let server = RedisServer::start();
    let client = patient(server.url()).wait(LONG).connect().await.unwrap();
    client.on("warm").acquire().await.unwrap().release().await.unwrap();
    let guard = items(&client, KEYS).acquire().await.unwrap();
    // On Redis 6.2, acquires are scripts too.
    let before = calls_of(&server, "evalsha");

    drop(guard);

    let left = || server.run::<Vec<String>>(&["KEYS", "item:*"]);
    eventually("all are free", LONG / 2, async || left().is_empty()).await;
    let scripts = calls_of(&server, "evalsha") - before;
    assert!(scripts < KEYS / 2, "{scripts}");
}
