//! A client's statistics by lock name, which need no cargo feature.

use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey, lock_key};
use testkit::woken_within;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn stats_say_what_is_so_now_and_what_was() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let request = |sku_id: u64| locks.lock(lock_key!("stock:<sku_id>"));
    for _ in 0..10 {
        request(1).run(|_| sleep(Duration::from_secs(2))).await.unwrap();
    }
    let first = request(1).acquire().await.unwrap();
    sleep(Duration::from_mins(1)).await;
    let second = request(2).acquire().await.unwrap();
    assert!(request(2).try_acquire().await.unwrap().is_none());
    let waiter = tokio::spawn(request(1).wait(Duration::from_secs(100)).acquire());
    sleep(Duration::from_secs(1)).await;

    let stats = locks.stats();
    let [stock] = &stats.locks[..] else { panic!("{stats:?}") };
    assert_eq!((&*stock.name, stock.held, stock.waiting), ("stock:<sku_id>", 2, 1));
    assert_eq!((stock.acquired, stock.failed, stock.lost), (12, 1, 0));
    assert_eq!(stock.oldest_hold, Some(Duration::from_secs(61)));
    assert_eq!(stock.usual_hold, Some(Duration::from_secs(2)));
    assert_eq!((stock.total_wait, stock.total_hold), (Duration::ZERO, Duration::from_secs(20)));
    assert!(stock.renewed >= 18, "{stock:?}");

    // The waiter gives up, `first` is lost, and `second` is released.
    waiter.abort();
    store.remove("stock:1");
    woken_within(Duration::from_mins(1), first.lost()).await.unwrap();
    drop((first, second));
    locks.lock(LockKey::literal(String::from("made"))).run(|_| async {}).await.unwrap();

    let stats = locks.stats();
    let [stock, unnamed] = &stats.locks[..] else { panic!("{stats:?}") };
    assert_eq!((stock.held, stock.waiting, stock.lost, stock.oldest_hold), (0, 0, 1, None));
    assert_eq!((&*unnamed.name, unnamed.acquired), ("unnamed", 1));
}

#[tokio::test(start_paused = true)]
async fn stats_sum_up_waits_and_holds_and_count_failed_releases() {
    let (store, seconds) = (MemoryStore::new(), Duration::from_secs);
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let request = || locks.lock(lock_key!("stock"));
    let work = || request().run(|_| sleep(seconds(2)));
    tokio::try_join!(work(), work()).unwrap();
    request().max_hold(seconds(10)).run(|_| sleep(seconds(60))).await.unwrap_err();
    sleep(seconds(60)).await;
    assert_eq!(locks.stats().failed_releases, 0);

    request().run(|_| async { store.remove("stock") }).await.unwrap();

    let stats = locks.stats();
    let stock = &stats.locks[0];
    assert_eq!((stock.total_wait, stats.failed_releases), (seconds(2), 1));
    assert!((seconds(13)..seconds(15)).contains(&stock.total_hold), "{stock:?}");
}
