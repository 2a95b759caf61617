//! The failures that users order from a `MemoryStore`. `printed` is the code in `testing.md`.

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind, LockKey};
use tokio::time::{Instant, sleep};

use crate::common::{LONG, ms};

mod printed;

const KEY: &str = "report";

fn client(store: &MemoryStore) -> LockClient {
    LockClient::builder().memory_store(store.clone()).wait(LONG).build().unwrap()
}

#[test]
fn page_prints_the_tests_that_run() {
    assert!(
        include_str!("../../../../runtime/docs/testing.md").contains(include_str!("printed.rs"))
    );
}

#[tokio::test(start_paused = true)]
async fn lost_lock_is_noticed_and_handed_over_immediately() {
    let store = MemoryStore::new();
    let holder = client(&store).lock(LockKey::literal(KEY)).acquire().await.unwrap();
    let waiter = tokio::spawn(client(&store).lock(LockKey::literal(KEY)).acquire());
    sleep(ms(10)).await;
    let start = Instant::now();

    store.lose(KEY);

    holder.lost().await;
    let _next = waiter.await.unwrap().unwrap();
    assert!(start.elapsed() < ms(5), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn hold_outlasts_a_short_outage_and_ends_in_a_long_one() {
    let store = MemoryStore::new();
    let holder = client(&store).lock(LockKey::literal(KEY)).acquire().await.unwrap();

    store.go_down();
    sleep(ms(8_000)).await;
    store.come_up();
    sleep(ms(8_000)).await;
    assert!(!holder.is_lost());

    store.go_down();
    sleep(ms(10_000)).await;
    assert!(holder.is_lost());
    let connected = LockClient::builder().memory_store(store).connect().await;
    assert_eq!(connected.unwrap_err().kind(), LockErrorKind::Backend);
}
