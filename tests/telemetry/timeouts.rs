//! One key on which callers keep timing out, among others of its name that work.

use std::future::pending;
use std::time::Duration;

use distlock::survey::{LockReport, LockState};
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockRequest, lock_key};
use metrics_exporter_prometheus::PrometheusBuilder;
use testkit::eventually;
use tokio::time::sleep;

const HALF_AN_HOUR: Duration = Duration::from_mins(30);

fn clients<const N: usize>() -> [LockClient; N] {
    let store = MemoryStore::new();
    let builder = || LockClient::builder().memory_store(store.clone()).lease(HALF_AN_HOUR);
    std::array::from_fn(|_| builder().build().unwrap())
}

fn cart(locks: &LockClient, id: usize) -> LockRequest {
    locks.lock(lock_key!("cart:<id>"))
}

/// Each call waits for the default three seconds.
async fn time_out(locks: &LockClient, times: usize) {
    for _ in 0..times {
        cart(locks, 7).acquire().await.unwrap_err();
        cart(locks, 1).run(|_| async {}).await.unwrap();
    }
}

async fn diagnose(locks: &LockClient) -> LockReport {
    locks.diagnose(lock_key!("cart:7"), Duration::ZERO).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn repeated_timeouts_are_diagnosed_as_a_long_wait_until_the_holder_changes() {
    let [holder, web] = clients();
    let guard = cart(&holder, 7).acquire().await.unwrap();

    time_out(&web, 11).await;

    let lock = diagnose(&web).await;
    assert_eq!(lock.state, LockState::LongWait);
    assert!(lock.explanation.as_ref().unwrap().contains("timed out for 30 s"), "{lock:?}");
    guard.release().await.unwrap();
    let _next = cart(&holder, 7).acquire().await.unwrap();
    assert_eq!(diagnose(&web).await.state, LockState::Held);
}

fn timing_out_for(locks: &LockClient) -> Option<u64> {
    locks.stats().locks.iter().filter_map(|lock| lock.timing_out_for).max().map(|it| it.as_secs())
}

#[tokio::test(start_paused = true)]
async fn series_begins_anew_with_another_holder_or_after_a_minute() {
    let [holder, web] = clients();
    let guard = cart(&holder, 7).acquire().await.unwrap();
    time_out(&web, 1).await;
    sleep(Duration::from_secs(50)).await;
    time_out(&web, 1).await;
    assert_eq!(timing_out_for(&web), Some(53));

    sleep(Duration::from_secs(61)).await;
    assert_eq!(timing_out_for(&web), None);
    time_out(&web, 3).await;
    assert_eq!(timing_out_for(&web), Some(6));

    guard.release().await.unwrap();
    let _next = cart(&holder, 7).acquire().await.unwrap();
    time_out(&web, 2).await;
    assert_eq!(timing_out_for(&web), Some(3));
}

#[tokio::test(start_paused = true)]
async fn try_locks_and_timeouts_on_a_resting_key_do_not_count() {
    let [holder, web] = clients();
    let _guard = cart(&holder, 8).acquire().await.unwrap();
    cart(&holder, 7).min_hold(HALF_AN_HOUR).run(|_| async {}).await.unwrap();

    for _ in 0..5 {
        assert!(cart(&web, 8).try_acquire().await.unwrap().is_none());
        time_out(&web, 1).await;
    }

    assert_eq!(timing_out_for(&web), None);
}

#[tokio::test(start_paused = true)]
async fn flood_of_other_keys_does_not_hide_the_stuck_one() {
    let [holder, web] = clients();
    let mut guards = vec![cart(&holder, 7).acquire().await.unwrap()];
    time_out(&web, 2).await;

    for id in 10..2500 {
        guards.push(cart(&holder, id).acquire().await.unwrap());
        cart(&web, id).wait(Duration::from_millis(2)).acquire().await.unwrap_err();
    }

    assert_eq!(timing_out_for(&web), Some(3));
}

#[tokio::test]
async fn gauge_grows_with_the_timeouts_and_ends_when_a_caller_gets_the_key() {
    if testkit::ran_in_own_process() {
        return;
    }
    let exporter = PrometheusBuilder::new().install_recorder().unwrap();
    let gauge = || {
        let series = r#"distlock_timing_out_seconds{lock="cart:<id>"} "#;
        exporter.render().lines().find_map(|line| line.strip_prefix(series)?.parse::<f64>().ok())
    };
    let [holder, web] = clients();
    let guard = cart(&holder, 7).acquire().await.unwrap();

    eventually("it grows", Duration::from_secs(30), async || {
        cart(&web, 7).wait(Duration::from_millis(50)).acquire().await.unwrap_err();
        gauge() > Some(0.5)
    })
    .await;

    guard.release().await.unwrap();
    cart(&web, 7).wait(HALF_AN_HOUR).run(|_| async {}).await.unwrap();
    eventually("it ends", Duration::from_secs(30), async || gauge() == Some(0.0)).await;
}

#[tokio::test(start_paused = true)]
async fn term_after_many_short_ones_is_no_long_hold_and_a_standby_no_waiter() {
    let [leader, standby] = clients();
    let mut terms = 0;
    tokio::spawn(leader.leader(lock_key!("cart:7")).run(move |_| {
        terms += 1;
        async move { if terms <= 11 { Err("not yet") } else { pending::<Result<(), _>>().await } }
    }));
    sleep(HALF_AN_HOUR).await;
    tokio::spawn(standby.leader(lock_key!("cart:7")).run(|_| pending::<()>()));
    sleep(HALF_AN_HOUR).await;

    let stats = leader.stats().locks.remove(0);
    assert_eq!((stats.acquired, stats.held, stats.usual_hold), (12, 1, None));
    assert_eq!(diagnose(&leader).await.state, LockState::Held);
    let lock = diagnose(&standby).await;
    assert!(lock.callers.known() == 0 && lock.waiters[0].stands_by, "{lock:?}");
    assert_eq!(standby.stats().locks[0].waiting, 0);
}
