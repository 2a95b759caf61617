//! The attribute on async functions, alone and under contention.

use std::sync::Arc;

use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::store::{Store, has_waiter, is_held, key};
use crate::waiting::eventually;

crate::on_both_stores!(
    function_holds_its_key_until_it_returns,
    busy_key_refuses_a_try_lock_but_another_key_does_not,
    contending_tasks_lose_no_update,
);

async fn function_holds_its_key_until_it_returns(store: Store) {
    let locks = store.client().await;

    assert!(is_held_inside(&locks, 7).await.unwrap());

    eventually("the lock is released", async || !is_held(&locks).await).await;
}

async fn busy_key_refuses_a_try_lock_but_another_key_does_not(store: Store) {
    let (locks, other) = (store.client().await, store.client().await);
    let guard = other.lock(key()).acquire().await.unwrap();

    assert_eq!(is_held_inside(&locks, 7).await.unwrap_err().kind(), LockErrorKind::Timeout);
    is_held_inside(&locks, 8).await.unwrap();

    guard.release().await.unwrap();
}

async fn contending_tasks_lose_no_update(store: Store) {
    let clients = [store.client().await, store.client().await];
    let other = store.client().await;
    let guard = other.lock(key()).acquire().await.unwrap();
    let sold = Arc::new(Mutex::new(0));
    let mut buyers = JoinSet::new();
    for locks in clients.iter().cycle().take(40) {
        let (locks, sold) = (locks.clone(), Arc::clone(&sold));
        buyers.spawn(async move { sell(&locks, 7, &sold).await.unwrap() });
    }
    eventually("a buyer waits", async || has_waiter(&other).await).await;
    assert_eq!(*sold.lock().await, 0);

    guard.release().await.unwrap();
    buyers.join_all().await;

    assert_eq!(*sold.lock().await, 40);
}

#[distributed_lock(key = "stock:<sku_id>", wait = "0s", client = locks)]
async fn is_held_inside(locks: &LockClient, sku_id: u64) -> Result<bool, LockError> {
    Ok(is_held(locks).await)
}

/// Yields between its read and its write, so that concurrent calls would lose updates.
#[distributed_lock(key = "stock:<sku_id>", client = locks)]
async fn sell(locks: &LockClient, sku_id: u64, sold: &Mutex<u32>) -> Result<(), LockError> {
    let before = *sold.lock().await;
    tokio::task::yield_now().await;
    *sold.lock().await = before + 1;
    Ok(())
}
