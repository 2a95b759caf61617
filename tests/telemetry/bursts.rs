//! A failing store causes only a few warnings, however many calls, locks and releases fail.

use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind, LockKey};
use testkit::{Proxy, RedisServer, eventually, unique_key};

use crate::log::{about, warnings};

/// Each warning with its fields, as text.
fn number(warning: &str, field: &str) -> usize {
    let (_, rest) = warning.split_once(&format!("{field}=")).unwrap();
    rest.split(' ').next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outage_is_logged_once_at_its_start_and_once_at_its_end() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    // Only the calls that must fail have a short wait.
    let (short, long) = (Duration::from_millis(200), Duration::from_secs(20));
    let client = LockClient::builder().url(proxy.url()).build().unwrap();
    let call = |wait: Duration| {
        client.lock(LockKey::literal(unique_key("outage"))).wait(wait).run(|_| async {})
    };
    call(long).await.unwrap();

    // A missing permission is no outage, and does not hide the one that follows.
    server.run::<()>(&["ACL", "SETUSER", "default", "resetkeys"]);
    for _ in 0..2 {
        assert_eq!(call(long).await.unwrap_err().kind(), LockErrorKind::Backend);
    }
    assert_eq!(about("a request for a lock failed").len(), 1);
    assert!(about("the lock store is unavailable").is_empty());
    server.run::<()>(&["ACL", "SETUSER", "default", "allkeys"]);

    proxy.refuse();
    proxy.cut();
    for _ in 0..20 {
        assert_eq!(call(short).await.unwrap_err().kind(), LockErrorKind::Backend);
    }
    let lost = about("the lock store is unavailable");
    assert_eq!(lost.len(), 1, "{lost:?}");
    assert!(lost[0].contains("distlock.error="), "{lost:?}");

    proxy.heal();
    eventually("it is back", Duration::from_secs(20), async || {
        let _ = call(long).await;
        !about("the lock store is back").is_empty()
    })
    .await;
    for _ in 0..20 {
        call(long).await.unwrap();
    }
    let back = about("the lock store is back");
    assert_eq!(back.len(), 1, "{back:?}");
    assert!(number(&back[0], "distlock.failed_calls") >= 20, "{back:?}");
    assert_eq!(about("the lock store is unavailable").len(), 1);
}

#[tokio::test]
async fn nothing_is_back_after_a_failure_that_was_no_outage() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::start();
    let client = testkit::patient(server.url()).wait(Duration::from_secs(20)).build().unwrap();
    let call = || client.lock(LockKey::literal("stock")).run(|_| async {});

    // The second failure is logged only if the client has seen the first one end.
    eventually("two failures are logged", Duration::from_secs(30), async || {
        server.run::<()>(&["ACL", "SETUSER", "default", "allkeys"]);
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        call().await.unwrap();
        server.run::<()>(&["ACL", "SETUSER", "default", "resetkeys"]);
        call().await.unwrap_err();
        about("a request for a lock failed").len() >= 2
    })
    .await;

    assert_eq!(about("the lock store is back"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_that_are_lost_together_are_logged_in_a_few_lines() {
    const LOCKS: usize = 300;
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let store = MemoryStore::new();
    let lease = Duration::from_millis(500);
    let client = LockClient::builder().memory_store(store.clone()).lease(lease).build().unwrap();
    let mut guards = Vec::new();
    for _ in 0..LOCKS {
        let key = unique_key("lost-together");
        guards.push(client.lock(LockKey::literal(key)).acquire().await.unwrap());
    }

    for guard in &guards {
        store.insert_foreign(guard.key(), "intruder", Some(Duration::from_mins(1)));
    }
    for guard in &guards {
        guard.lost().await;
    }

    eventually("the others are counted", Duration::from_secs(20), async || {
        !about("more locks were lost").is_empty()
    })
    .await;
    let (each, rest) = (about("lost-together").len(), about("more locks were lost"));
    assert!((1..=20).contains(&each), "{each}");
    assert_eq!(rest.len(), 1, "{rest:?}");
    assert_eq!(each + number(&rest[0], "distlock.locks"), LOCKS);
}
