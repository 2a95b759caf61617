//! If the store grants a lock beyond what this process's own holds allow, it has lost one of them. That
//! holder must learn of it immediately, and not at its next renewal.

use distlock::{LockClient, LockRequest};
use testkit::{
    Proxy, RedisServer, Store, eventually, on_every_store, patient, unique_key, woken_within,
};

use crate::common::{LONG, LockText, RENEWED, WOKEN, bound, ms, queued_at};

on_every_store! {
    holder_is_lost_when_its_own_process_is_granted_its_key,
    holder_is_lost_when_its_own_process_is_granted_a_lock_that_excludes_it: groups,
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

/// The waiter gets a permit while its former holder still waits for the reply to the release.
#[tokio::test]
async fn grant_that_overtakes_the_reply_to_a_release_causes_no_renewal_on_redis() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let builder = patient(proxy.url()).lease(100 * LONG).wait(LONG).local_handoff(0, LONG);
    let client = builder.connect().await.unwrap();
    let permit = || client.on("k").max_holders(2).acquire();
    let (leaving, _staying) = (permit().await.unwrap(), permit().await.unwrap());
    let waiting = tokio::spawn(permit());
    queued_at(&server, "k", 1).await;
    let reply = proxy.hold_next_reply("EVALSHA");
    let releasing = tokio::spawn(leaving.release());

    let _next = woken_within(LONG, waiting).await.unwrap().unwrap().unwrap();

    reply.open();
    releasing.await.unwrap().unwrap();
    // Another hold's renewal follows any that the grant has caused.
    let other = client.on("other").name("other").lease(RENEWED).acquire().await.unwrap();
    let renewed = |is_other| {
        let stats = client.stats();
        stats
            .locks
            .iter()
            .filter(|it| (it.name == "other") == is_other)
            .map(|it| it.renewed)
            .sum::<u64>()
    };
    eventually("the other hold is renewed", LONG, async || renewed(true) > 0).await;
    assert_eq!(renewed(false), 0, "{other:?}");
}
