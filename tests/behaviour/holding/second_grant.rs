//! If the store grants a lock beyond what this process's own holds allow, it has lost one of them. That
//! holder must learn of it immediately, and not at its next renewal.

use distlock::{LockClient, LockRequest};
use testkit::{Store, on_every_store, unique_key, woken_within};

use crate::common::{LONG, LockText, WOKEN, bound, ms};

on_every_store! {
    holder_is_lost_when_its_own_process_is_granted_its_key,
    holder_is_lost_when_its_own_process_is_granted_a_lock_that_excludes_it: groups,
    readers_of_one_process_cause_no_renewal_of_each_other: groups,
}

/// A client that renews only after the test is over, and whose waiters soon find a free key.
fn client(store: &Store) -> LockClient {
    store.builder().lease(10 * LONG).wait(LONG).__poll_interval(ms(100)).build().unwrap()
}

/// Takes `first`, removes its key, and takes `second`.
async fn assert_first_is_lost(store: &Store, first: LockRequest, second: LockRequest) {
    let first = first.acquire().await.unwrap();
    store.remove(first.key()).await;

    let second = second.acquire().await.unwrap();

    let limit = bound(store, ms(10), WOKEN);
    assert!(woken_within(limit, first.lost()).await.is_ok(), "two holders: {first:?}");
    second.extend(LONG).await.expect("the new holder keeps its lock");
}

async fn holder_is_lost_when_its_own_process_is_granted_its_key(store: Store) {
    let lock = client(&store).on(&unique_key("twice"));

    assert_first_is_lost(&store, lock.clone(), lock).await;
}

async fn holder_is_lost_when_its_own_process_is_granted_a_lock_that_excludes_it(store: Store) {
    let client = client(&store);
    let exclusive: fn(LockRequest) -> LockRequest = |lock| lock;
    let one_permit: fn(LockRequest) -> LockRequest = |lock| lock.max_holders(1);
    for (first, second) in [
        (exclusive, LockRequest::shared as _),
        (LockRequest::shared, exclusive),
        (one_permit, one_permit),
    ] {
        let lock = client.on(&unique_key("twice"));

        assert_first_is_lost(&store, first(lock.clone()), second(lock)).await;
    }
}

async fn readers_of_one_process_cause_no_renewal_of_each_other(store: Store) {
    // Long enough that a group's first renewal, after a hundredth of the lease, comes after the test.
    let client = store.builder().lease(100 * LONG).wait(LONG).build().unwrap();
    let lock = client.on(&unique_key("readers")).shared();
    let mut readers = Vec::new();

    for _ in 0..20 {
        readers.push(lock.clone().acquire().await.unwrap());
        tokio::time::sleep(ms(5)).await;
    }

    assert_eq!(client.stats().locks.iter().map(|lock| lock.renewed).sum::<u64>(), 0);
}
