//! Broken connections to Redis.

use distlock::LockErrorKind;

use crate::store::{Store, has_waiter, key};
use crate::waiting::{BEYOND_SHORT_LEASE, SHORT_LEASE, eventually, run};

#[test]
#[ignore = "needs DISTLOCK_TEST_REDIS_URL and --include-ignored"]
fn holder_reconnects_to_redis_and_keeps_its_lock() {
    run(async {
        let store = Store::redis();
        let ((locks, proxy), other) = (store.proxied_client().await, store.client().await);
        let guard = locks.lock(key()).lease(SHORT_LEASE).acquire().await.unwrap();
        // After a renewal, the connection for renewals is certain to be among the open ones.
        let mut before = guard.remaining();
        eventually("the lease is renewed", async || {
            let now = guard.remaining();
            now > std::mem::replace(&mut before, now)
        })
        .await;

        proxy.disconnect().await;

        let refusal = other.lock(key()).wait(BEYOND_SHORT_LEASE).acquire().await.unwrap_err();
        assert_eq!(refusal.kind(), LockErrorKind::Timeout);
        guard.check().unwrap();
        guard.release().await.unwrap();
    });
}

#[test]
#[ignore = "needs DISTLOCK_TEST_REDIS_URL and --include-ignored"]
fn waiter_reconnects_to_redis_and_gets_the_lock() {
    run(async {
        let store = Store::redis();
        let ((locks, proxy), other) = (store.proxied_client().await, store.client().await);
        let guard = other.lock(key()).acquire().await.unwrap();
        let waiter = tokio::spawn(locks.lock(key()).acquire());
        eventually("the waiter is queued", async || has_waiter(&other).await).await;

        proxy.disconnect().await;
        guard.release().await.unwrap();

        waiter.await.unwrap().unwrap().release().await.unwrap();
    });
}

#[test]
#[ignore = "needs DISTLOCK_TEST_REDIS_URL and --include-ignored"]
fn holder_cut_off_from_redis_loses_its_lock_before_another_gets_it() {
    run(async {
        let store = Store::redis();
        let ((locks, proxy), other) = (store.proxied_client().await, store.client().await);
        let guard = locks.lock(key()).lease(SHORT_LEASE).acquire().await.unwrap();

        let _outage = proxy.block().await;

        let next = other.lock(key()).acquire().await.unwrap();
        assert!(guard.is_lost());
        next.release().await.unwrap();
    });
}
