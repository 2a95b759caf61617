//! The example on actix-web, whose workers each have a runtime of their own.

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::http::{fetch, get, post};
use testkit::{RedisServer, eventually};
use tokio::task::JoinSet;

use crate::instance::Instance;

const SOON: Duration = Duration::from_mins(1);

#[tokio::test]
async fn instances_sell_each_item_once() {
    let (redis, folder) = (RedisServer::start(), TempDir::new().unwrap());
    let file = folder.path().join("stock.sqlite");
    let instances =
        [(); 2].map(|()| Instance::start("actix_stock", &redis, &file, Duration::from_millis(5)));

    let mut buyers = JoinSet::new();
    for address in instances.iter().flat_map(|instance| [instance.address; 2]) {
        buyers.spawn(async move {
            let mut sold = Vec::new();
            for _ in 0..10 {
                sold.push(fetch(address, post("/skus/7/deduct")).await.unwrap().text().to_owned());
            }
            sold
        });
    }

    let sold: BTreeSet<_> = buyers.join_all().await.into_iter().flatten().collect();
    assert_eq!(sold, (60..100).map(|left| format!("sold: {left} left\n")).collect());
}

#[tokio::test]
async fn busy_lock_and_dead_store_have_their_statuses_and_sigterm_frees_the_lock() {
    let (redis, folder) = (RedisServer::start(), TempDir::new().unwrap());
    let file = folder.path().join("stock.sqlite");
    let [mut stuck, other] =
        [(); 2].map(|()| Instance::start("actix_stock", &redis, &file, 10 * SOON));
    let is_held = || redis.run::<bool>(&["EXISTS", "stock:lock:7"]);
    let _buyer = tokio::spawn(fetch(stuck.address, post("/skus/7/deduct")));
    eventually("it is at work", SOON, async || is_held()).await;

    assert_eq!(fetch(other.address, post("/skus/7/deduct")).await.unwrap().status, 423);
    assert_eq!(fetch(other.address, get("/ready")).await.unwrap().status, 200);

    kill_process(Pid::from_child(&stuck.child), Signal::TERM).unwrap();
    eventually("it ends", SOON, async || stuck.child.try_wait().unwrap().is_some()).await;
    assert_eq!(stuck.child.wait().unwrap().code(), Some(1), "a sale was cut short");
    // The key stays for two seconds. Without a release, two thirds of its lease would be left.
    assert!(redis.run::<i64>(&["PTTL", "stock:lock:7"]) <= 3_000);
    eventually("the key has expired", SOON, async || !is_held()).await;

    redis.kill();
    assert_eq!(fetch(other.address, get("/ready")).await.unwrap().status, 503);
}
