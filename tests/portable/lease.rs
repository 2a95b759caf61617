//! Renewing a lease, and losing a lock.

use std::future::pending;

use distlock::LockErrorKind;

use crate::store::{Store, key};
use crate::waiting::{BEYOND_SHORT_LEASE, SHORT_LEASE};

crate::on_both_stores!(renewed_lock_outlasts_its_lease, lost_lock_cancels_its_function);

async fn renewed_lock_outlasts_its_lease(store: Store) {
    let (locks, other) = (store.client().await, store.client().await);
    let guard = locks.lock(key()).lease(SHORT_LEASE).acquire().await.unwrap();

    let refusal = other.lock(key()).wait(BEYOND_SHORT_LEASE).acquire().await.unwrap_err();

    assert_eq!(refusal.kind(), LockErrorKind::Timeout);
    guard.check().unwrap();
    guard.release().await.unwrap();
}

async fn lost_lock_cancels_its_function(store: Store) {
    let (locks, operator) = (store.client().await, store.client().await);
    let mut unlock = None;

    let call = locks.lock(key()).lease(SHORT_LEASE).run(|_| {
        unlock = Some(tokio::spawn(async move { operator.force_unlock(key()).await.unwrap() }));
        pending::<()>()
    });

    assert_eq!(call.await.unwrap_err().kind(), LockErrorKind::Lost { completed: false });
    assert!(unlock.unwrap().await.unwrap().was_held());
}
