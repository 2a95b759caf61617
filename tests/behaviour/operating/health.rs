//! `LockClient::check` says whether locks work, where a read would always say yes.

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind, LockKey};
use testkit::{Cluster, Plan, RedisServer, Store, on_every_store, patient};
use tokio::time::Instant;

use crate::common::{LONG, ms};

on_every_store! {
    checks_pass_side_by_side_and_leave_nothing_held,
}

async fn checks_pass_side_by_side_and_leave_nothing_held(store: Store) {
    let locks = store.builder().wait(LONG).build().unwrap();

    let (first, second) = tokio::join!(locks.check(), locks.check());

    first.unwrap();
    second.unwrap();
    locks.shutdown(LONG).await.unwrap();
    assert_eq!(locks.check().await.unwrap_err().kind(), LockErrorKind::ShutDown);
}

#[tokio::test]
async fn check_fails_while_redis_refuses_writes_or_renewals() {
    let server = RedisServer::start();
    let locks = patient(server.url()).wait(ms(3_000)).build().unwrap();
    let read = async || locks.holder(LockKey::literal("any")).await.unwrap();
    // Rights that are missing from the start are found while connecting.
    read().await;
    let (setting, _) = testkit::setting_against_writes();
    for (breaks, mends) in [
        (&*format!("CONFIG SET {setting} 1"), &*format!("CONFIG SET {setting} 0")),
        ("ACL SETUSER default -pexpire", "ACL SETUSER default +pexpire"),
    ] {
        server.run::<()>(&breaks.split(' ').collect::<Vec<_>>());
        assert_eq!(read().await, None);

        assert_eq!(locks.check().await.unwrap_err().kind(), LockErrorKind::Backend, "{breaks}");

        server.run::<()>(&mends.split(' ').collect::<Vec<_>>());
        patient(server.url()).wait(LONG).build().unwrap().check().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn check_is_bounded_whatever_the_wait_and_says_why() {
    for (wait, bound) in [(0, 1), (3, 3), (3600, 30)] {
        let store = MemoryStore::new();
        let builder = LockClient::builder().memory_store(store.clone()).wait(ms(wait * 1000));
        store.go_down();
        let start = Instant::now();

        let error = builder.build().unwrap().check().await.unwrap_err();

        assert!(error.to_string().contains("is down"), "{error}");
        assert!(start.elapsed() <= ms(bound * 1000), "{:?}", start.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_asks_every_primary_of_a_cluster() {
    let cluster = Cluster::planned(Plan::default());
    let url = format!("redis-cluster://{}", cluster.address(0));
    let locks = patient(url).wait(LONG).build().unwrap();
    let scripts = |node| cluster.calls_at(node, "evalsha") + cluster.calls_at(node, "eval");

    locks.check().await.unwrap();

    assert_eq!([0, 1, 2].map(|node| scripts(node) > 0), [true; 3]);
}
