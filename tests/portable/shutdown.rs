//! Shutting a `LockClient` down. `layer.rs` does that with a server.

use distlock::LockErrorKind;
use tokio::sync::oneshot;

use crate::store::{Store, has_waiter, is_held, key};
use crate::waiting::{LONG, eventually};

crate::on_both_stores!(
    running_function_is_asked_to_stop_and_its_lock_is_released,
    waiting_and_later_calls_are_refused,
);

async fn running_function_is_asked_to_stop_and_its_lock_is_released(store: Store) {
    let (locks, other) = (store.client().await, store.client().await);
    let (start, started) = oneshot::channel();
    let call = tokio::spawn(locks.lock(key()).run(|held| async move {
        start.send(()).unwrap();
        held.stopping().await;
    }));
    started.await.unwrap();

    locks.shutdown(LONG).await.unwrap();

    assert!(!is_held(&other).await);
    call.await.unwrap().unwrap();
}

async fn waiting_and_later_calls_are_refused(store: Store) {
    let (locks, other) = (store.client().await, store.client().await);
    let guard = other.lock(key()).acquire().await.unwrap();
    let waiter = tokio::spawn(locks.lock(key()).acquire());
    eventually("the waiter is queued", async || has_waiter(&other).await).await;

    locks.shutdown(LONG).await.unwrap();

    assert_eq!(waiter.await.unwrap().unwrap_err().kind(), LockErrorKind::ShutDown);
    guard.release().await.unwrap();
    assert_eq!(locks.lock(key()).acquire().await.unwrap_err().kind(), LockErrorKind::ShutDown);
}
