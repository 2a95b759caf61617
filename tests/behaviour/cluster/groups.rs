//! Locks that several hold at once, while slots move and primaries are deposed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use distlock::LockOptions;
use testkit::{Cluster, Plan, eventually};
use tokio::task::JoinSet;

use super::client;
use crate::common::{Inside, LONG, LockText, SOON, ms};

/// Callers that hold one lock two at a time, until they are stopped.
struct Pairs {
    inside: Inside,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Pairs {
    fn start(cluster: &Cluster, key: &str) -> Self {
        let (inside, stop, mut tasks) = (Inside::default(), Arc::default(), JoinSet::new());
        for limit in [2, 2, 3, 0] {
            let (client, key, inside) = (client(cluster), key.to_owned(), inside.clone());
            let stop = Arc::clone(&stop);
            let options = match limit {
                0 => LockOptions::new().shared(),
                limit => LockOptions::new().max_holders(limit),
            };
            tasks.spawn(async move {
                while !AtomicBool::load(&stop, Ordering::Relaxed) {
                    let request = client.on(&key).options(options.clone()).wait(LONG);
                    let body = request.run(|held| {
                        let visit = inside.enter();
                        async move {
                            tokio::time::sleep(ms(2)).await;
                            assert!(!held.is_lost());
                            drop(visit);
                        }
                    });
                    body.await.unwrap();
                }
            });
        }
        Self { inside, stop, tasks }
    }

    async fn go_on(&self) {
        let before = self.inside.total();
        eventually("they go on", LONG / 2, async || self.inside.total() >= before + 20).await;
    }

    /// Stops the callers, and returns the most that were inside at once.
    async fn end(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
        self.inside.most()
    }
}

/// While its keys migrate, a lock is split over two nodes. No new holder may enter then, and no
/// holder may be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holders_outlast_the_moves_of_their_slot() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "group");
    let keeper = client(&cluster);
    let kept = keeper.on(&key).options(LockOptions::new().shared()).acquire().await.unwrap();
    let pairs = Pairs::start(&cluster, &key);
    for round in 0..4 {
        let (from, to) = (round % 2, (round + 1) % 2);
        pairs.go_on().await;
        let migration = cluster.begin_to_move(&key, from, to);
        migration.move_keys();
        migration.finish();
    }
    pairs.go_on().await;
    assert!(pairs.end().await <= 2, "with the one that is kept");
    kept.extend(ms(5_000)).await.unwrap();
    kept.release().await.unwrap();
    eventually("it is free", SOON, async || cluster.get(&key).is_none()).await;
}

/// The failover is coordinated, so no data is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limit_holds_while_primaries_are_deposed() {
    let cluster = Cluster::planned(Plan { replicas: true, ..Plan::default() });
    let pairs = Pairs::start(&cluster, &cluster.key_at(0, "deposed"));
    pairs.go_on().await;
    cluster.depose(0);
    pairs.go_on().await;
    assert_eq!(pairs.end().await, 2);
}
