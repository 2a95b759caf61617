//! Redisson's locks and ours exclude each other.

use std::time::{Duration, Instant};

use distlock::settings::LockFormat;
use distlock::{LockClient, LockErrorKind, LockKey};
use testkit::{Orders, Process, eventually, patient};
use tokio::time::sleep;

use super::fleet::{Fleet, WATCHDOG};

/// A woken waiter gets the lock well within this time. Without a message, our waiter polls after
/// 3.75 seconds, and Java's after the lease.
const WOKEN: Duration = Duration::from_secs(2);

const LONG: Duration = Duration::from_mins(1);

fn key() -> LockKey {
    LockKey::literal("stock:7")
}

fn client(fleet: &Fleet) -> LockClient {
    fleet.rust().wait(LONG).build().unwrap()
}

/// Makes a test of each behaviour for each topology that is named behind it.
macro_rules! on_topologies {
    ($($behaviour:ident: $($topology:ident)+;)+) => {$(
        mod $behaviour {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs Java: ./tests/peers/run"]
            async fn $topology() {
                super::$behaviour(&super::Fleet::$topology()).await;
            }
        )+}
    )+};
}

on_topologies! {
    nobody_is_ever_inside_beside_another: server sentinels cluster;
    each_waits_for_the_other_and_is_woken_by_its_release: server sentinels cluster unsharded;
    each_gets_in_after_the_crash_of_the_other: server sentinels cluster;
    fencing_tokens_grow_from_one_to_the_other: server sentinels cluster;
    lock_that_redisson_takes_away_is_lost: server sentinels cluster;
    busy_java_service_leaves_us_a_share: server cluster;
    error_for_the_wrong_lock_format_names_the_scheme_to_use: server;
}

/// Not a test: the `main` of a child process.
#[test]
fn child() {
    let Some(orders) = Orders::given() else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = patient(orders.text("url")).format(LockFormat::Redisson);
        let client = client.lease(Duration::from_secs(3)).build().unwrap();
        let _guard = client.lock(key()).acquire().await.unwrap();
        std::future::pending::<()>().await;
    });
}

async fn nobody_is_ever_inside_beside_another(fleet: &Fleet) {
    let mut java = fleet.java(WATCHDOG);
    java.tell("one", "work stock:7 300");
    java.tell("two", "work stock:7 300");
    for client in [client(fleet), client(fleet)] {
        for _ in 0..150 {
            let guard = client.lock(key()).acquire().await.unwrap();
            assert_eq!(fleet.count_inside("INCR").await, 1);
            sleep(Duration::from_millis(1)).await;
            fleet.count_inside("DECR").await;
            guard.release().await.unwrap();
        }
    }
    assert_eq!([java.answer("one"), java.answer("two")], ["done", "done"]);
}

async fn each_waits_for_the_other_and_is_woken_by_its_release(fleet: &Fleet) {
    let (mut java, client) = (fleet.java(LONG), client(fleet));

    assert_eq!(java.ask("a", "lock stock:7"), "locked");
    assert!(client.lock(key()).try_acquire().await.unwrap().is_none());
    let waiting = tokio::spawn(client.lock(key()).lease(LONG).acquire());
    // After this sleep, the waiter's next poll is still more than `WOKEN` away.
    sleep(Duration::from_secs(1)).await;
    assert!(!waiting.is_finished());
    let released = Instant::now();
    assert_eq!(java.ask("a", "unlock stock:7"), "unlocked");
    let guard = waiting.await.unwrap().unwrap();
    assert!(released.elapsed() < WOKEN, "{:?}", released.elapsed());

    assert_eq!(java.ask("a", "try stock:7 100"), "busy");
    java.tell("a", "lock stock:7");
    assert_eq!(java.answer_within("a", Duration::from_secs(1)), None);
    let released = Instant::now();
    guard.release().await.unwrap();
    assert_eq!(java.answer("a"), "locked");
    assert!(released.elapsed() < WOKEN, "{:?}", released.elapsed());
}

async fn each_gets_in_after_the_crash_of_the_other(fleet: &Fleet) {
    let (mut java, client) = (fleet.java(WATCHDOG), client(fleet));

    let orders = [("url", fleet.url())];
    let mut holder = Process::start("redisson::child", &orders);
    eventually("our process has it", LONG, async || client.holder(key()).await.unwrap().is_some())
        .await;
    java.tell("a", "lock stock:7");
    assert_eq!(java.answer_within("a", Duration::from_secs(4)), None);
    holder.kill();
    assert_eq!(java.answer("a"), "locked");

    java.kill();
    client.lock(key()).acquire().await.unwrap().release().await.unwrap();
}

async fn fencing_tokens_grow_from_one_to_the_other(fleet: &Fleet) {
    let (mut java, client) = (fleet.java(WATCHDOG), client(fleet));
    let mut last = 0;
    for _ in 0..3 {
        let theirs: u64 = java.ask("a", "token stock:7").parse().unwrap();
        assert_eq!(java.ask("a", "unlock stock:7"), "unlocked");
        let guard = client.lock(key()).fencing().acquire().await.unwrap();
        let ours = guard.fencing_token().await.unwrap().get();
        guard.release().await.unwrap();
        assert!(last < theirs && theirs < ours, "{last} {theirs} {ours}");
        last = ours;
    }
}

async fn lock_that_redisson_takes_away_is_lost(fleet: &Fleet) {
    let (mut java, client) = (fleet.java(WATCHDOG), client(fleet));
    for order in ["force stock:7", "read stock:7"] {
        let guard = client.lock(key()).lease(Duration::from_secs(3)).acquire().await.unwrap();
        java.ask("a", order);
        guard.lost().await;
        let error = guard.check().unwrap_err();
        assert!(matches!(error.kind(), LockErrorKind::Lost { .. }), "{error}");
    }
    let error = client.lock(key()).wait(Duration::from_secs(1)).acquire().await.unwrap_err();
    assert!(error.to_string().contains("a read-write lock of Redisson"), "{error}");
}

async fn busy_java_service_leaves_us_a_share(fleet: &Fleet) {
    let (mut java, client) = (fleet.java(WATCHDOG), client(fleet));
    // These rounds outlast the test.
    java.tell("one", "work stock:7 1000000");
    java.tell("two", "work stock:7 1000000");
    for _ in 0..10 {
        eventually("Java has it", LONG, async || client.holder(key()).await.unwrap().is_some())
            .await;
        client.lock(key()).run(async |_| ()).await.unwrap();
    }
}

async fn error_for_the_wrong_lock_format_names_the_scheme_to_use(fleet: &Fleet) {
    let mut java = fleet.java(WATCHDOG);
    let client = patient(fleet.url()).wait(LONG).build().unwrap();
    assert_eq!(java.ask("a", "lock stock:7"), "locked");

    let error = client.lock(key()).acquire().await.unwrap_err();

    let text = error.to_string();
    assert!(text.contains("redisson+") && !text.contains("remove"), "{text}");
    assert_eq!(java.ask("a", "unlock stock:7"), "unlocked");
}
