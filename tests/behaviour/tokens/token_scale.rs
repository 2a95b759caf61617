//! Stores whose tokens follow the clock share one scale, so a service can move between them.

use std::time::{SystemTime, UNIX_EPOCH};

use testkit::Store;

use crate::common::{LONG, LockText};

async fn token(store: &Store) -> u64 {
    let key = testkit::unique_key("moves");
    let guard = store.client().on(&key).wait(LONG).fencing().acquire().await.unwrap();
    guard.fencing_token().await.unwrap().get()
}

/// Moves from Redis to `store` and back, each time as soon as the clock has passed the last token.
async fn moves_from_redis_and_back(store: Store) {
    let redis = Store::redis();
    let mut last = 0;
    for store in [&redis, &store, &redis] {
        let next = token(store).await;
        assert!(next > last, "{next} after {last}");
        last = next;
        let clock = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
        let has_passed = async || clock() > u128::from(last / 2048);
        testkit::eventually("the clock has passed the token", LONG, has_passed).await;
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn file() {
    moves_from_redis_and_back(Store::file()).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
async fn mysql() {
    moves_from_redis_and_back(Store::mysql()).await;
}
