//! The blocking API, on threads that have no runtime.

use std::thread;

use distlock::{LockClient, LockError, distributed_lock};
use tokio::sync::oneshot;

use crate::store::{Store, has_waiter, is_held, key};
use crate::waiting::eventually;

crate::on_both_stores!(
    synchronous_function_waits_for_the_holder,
    guard_excludes_others_until_it_is_dropped,
);

async fn synchronous_function_waits_for_the_holder(store: Store) {
    let (locks, other) = (store.client().await, store.client().await);
    let guard = other.lock(key()).acquire().await.unwrap();
    let call = on_thread(move || holds_inside(&locks, 7));
    eventually("the thread waits", async || has_waiter(&other).await).await;
    assert!(call.is_empty(), "the function ran beside the holder");

    guard.release().await.unwrap();

    assert!(call.await.unwrap().unwrap());
    eventually("the lock is released", async || !is_held(&other).await).await;
}

async fn guard_excludes_others_until_it_is_dropped(store: Store) {
    let (locks, other) = (store.client().await.blocking(), store.client().await.blocking());

    let steps = on_thread(move || {
        let guard = locks.lock(key()).acquire().unwrap();
        assert!(other.lock(key()).try_acquire().unwrap().is_none());
        drop(guard);
        other.lock(key()).acquire().unwrap().release().unwrap();
    });

    steps.await.expect("the thread panicked");
}

#[distributed_lock(key = "stock:<sku_id>", client = locks)]
fn holds_inside(locks: &LockClient, sku_id: u64) -> Result<bool, LockError> {
    Ok(locks.holds(&key()))
}

/// Not `spawn_blocking`, whose threads can reach the test's runtime.
fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
    let (sender, result) = oneshot::channel();
    thread::spawn(move || sender.send(work()));
    result
}
