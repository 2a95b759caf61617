//! When a release on Redis skips an instance whose connection has closed, as `ARCHITECTURE.md` describes it.

use testkit::{RedisServer, patient};

use crate::common::{LONG, LockText, ms, queued_at};

const DEAD: &str = "dead:1/00000000000000000000000000000000";

/// Releases a lock for which a dead instance waits first, and `live` others. Returns the next owner.
async fn heir(server: &RedisServer, live: usize) -> String {
    // The longest claim, so that the test reads the owner before the claim ends.
    let client = || patient(server.url()).claim_lease(ms(10_000)).wait(LONG).build().unwrap();
    let guard = client().on("stock").lease(LONG).acquire().await.unwrap();
    let _waiters: Vec<_> =
        (0..live).map(|_| tokio::spawn(client().on("stock").acquire())).collect();
    queued_at(server, "stock", live).await;
    server.run::<()>(&["ZADD", "distlock:{stock}:queue", "0", DEAD]);
    server.run::<()>(&["HSET", "distlock:{stock}:waiters", DEAD, "99999999999999 distlock:dead"]);

    guard.release().await.unwrap();

    server.run(&["GET", "stock"])
}

#[tokio::test]
async fn release_on_redis_skips_a_dead_instance_if_a_live_one_waits() {
    assert_ne!(heir(&RedisServer::start(), 1).await, DEAD);
}

#[tokio::test]
async fn release_on_redis_leaves_a_claim_to_a_dead_instance_if_no_live_one_waits() {
    assert_eq!(heir(&RedisServer::start(), 0).await, DEAD);
}

#[tokio::test]
async fn dead_instance_looks_alive_on_redis_while_somebody_subscribes_to_all_channels() {
    let server = RedisServer::start();
    let mut watcher = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
    let mut watcher = watcher.as_pubsub();
    watcher.psubscribe("*").unwrap();

    assert_eq!(heir(&server, 1).await, DEAD);
}
