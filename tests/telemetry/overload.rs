//! A lock that keeps refusing callers gets a summary in the log.

use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockRequest, lock_key};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::log::{about, warnings};

const MINUTE: Duration = Duration::from_mins(1);

fn stock(locks: &LockClient) -> LockRequest {
    let sku_id = 7;
    locks.lock(lock_key!("stock:<sku_id>"))
}

async fn refuse(request: LockRequest, callers: usize) {
    let calls = join_all((0..callers).map(|_| request.clone().acquire())).await;
    assert!(calls.iter().all(Result::is_err));
}

#[tokio::test(start_paused = true)]
async fn timeouts_and_full_queues_are_summed_up_once_a_minute() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let locks = LockClient::in_memory();
    let _held = stock(&locks).acquire().await.unwrap();

    refuse(stock(&locks), 100).await;

    let [first] = about("max_waiters").try_into().unwrap();
    assert!(first.contains("distlock.lock=stock:<sku_id> distlock.key=stock:7 "), "{first}");
    assert!(first.contains("timed_out=10 distlock.queue_full=0 distlock.waiting=91 "), "{first}");

    sleep(MINUTE / 2).await;
    refuse(stock(&locks).max_waiters(1), 50).await;
    assert_eq!(warnings().len(), 1);

    sleep(MINUTE / 2).await;
    refuse(stock(&locks), 1).await;
    let [_, second] = about("max_waiters").try_into().unwrap();
    assert!(second.contains("timed_out=92 distlock.queue_full=49 "), "{second}");
    assert!(second.contains("distlock.seconds=66 "), "{second}");
}

#[tokio::test(start_paused = true)]
async fn try_locks_rare_timeouts_and_outages_are_no_overload() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let held = stock(&locks).acquire().await.unwrap();

    refuse(stock(&locks).wait(Duration::ZERO), 100).await;
    refuse(stock(&locks).max_waiters(0), 100).await;
    for _ in 0..100 {
        refuse(stock(&locks), 1).await;
        sleep(MINUTE).await;
    }
    assert_eq!(*warnings(), [""; 0]);

    held.release().await.unwrap();
    store.go_down();
    refuse(stock(&locks), 1).await;
    refuse(stock(&locks).max_waiters(20), 100).await;
    assert_eq!(about("keeps refusing"), [""; 0]);
}

/// A hundred callers who hang up after a second, well before their `wait` ends.
async fn hang_up(locks: &LockClient) {
    let second = Duration::from_secs(1);
    let calls = (0..100).map(|_| timeout(second, stock(locks).run(|_| sleep(second / 5))));
    assert!(join_all(calls).await.iter().filter(|call| call.is_err()).count() > 90);
}

#[tokio::test(start_paused = true)]
async fn waiters_that_leave_while_others_are_served_are_an_overload() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());

    hang_up(&LockClient::in_memory()).await;

    let [warning] = about("keeps refusing").try_into().unwrap();
    assert!(warning.contains("timed_out=0 ") && warning.contains("cancelled=10 "), "{warning}");
    assert!(warning.contains("well below your callers' timeout"), "{warning}");
}

#[tokio::test(start_paused = true)]
async fn waiters_that_leave_behind_one_holder_or_during_a_drain_are_no_overload() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let locks = LockClient::in_memory();

    let held = stock(&locks).acquire().await.unwrap();
    hang_up(&locks).await;
    held.release().await.unwrap();
    locks.drain();
    hang_up(&locks).await;

    assert_eq!(about("keeps refusing"), [""; 0]);
}
