//! Locks that several hold at once, while slots move and primaries are deposed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use distlock::LockErrorKind;
use distlock::settings::LockOptions;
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
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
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

/// A node refuses a script whose keys it has only in part, and a lock that nobody waits for has no queue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn holds_are_renewed_and_released_while_their_slot_is_on_its_way() {
    let cluster = Cluster::start();
    let tag = cluster.key_at(0, "way");
    let client = client(&cluster);
    let take = async |name: &str, options: LockOptions| {
        client
            .on(&format!("{{{tag}}}:{name}"))
            .options(options)
            .lease(LONG)
            .acquire()
            .await
            .unwrap()
    };
    let mut on_each_node = Vec::new();
    for node in ["old", "new"] {
        let mut guards = vec![take(&format!("{node}:lone"), LockOptions::new().shared()).await];
        for limit in [2, 3] {
            guards.push(take(&format!("{node}:pair"), LockOptions::new().max_holders(limit)).await);
        }
        on_each_node.push(guards);
    }
    let migration = cluster.begin_to_move(&tag, 0, 1);

    for mut guards in on_each_node {
        guards.push(take("free", LockOptions::new().max_holders(2)).await);
        for guard in &guards {
            guard.extend(2 * LONG).await.unwrap();
        }
        for guard in guards {
            guard.release().await.unwrap();
        }
        migration.move_keys();
    }
    assert!(cluster.primaries().iter().all(|node| node.run::<u64>(&["DBSIZE"]) == 0));
}

/// If only the lock's key were renewed, a script would find all members expired, and free the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn hold_whose_keys_are_on_two_nodes_is_not_renewed() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "torn");
    let client = client(&cluster);
    let guard = client.on(&key).options(LockOptions::new().shared()).acquire().await.unwrap();
    guard.extend(LONG).await.unwrap();
    let migration = cluster.begin_to_move(&key, 0, 1);
    let port = cluster.server(1).port().to_string();
    cluster.server(0).run::<()>(&["MIGRATE", "127.0.0.1", &port, &key, "0", "5000"]);

    let error = guard.extend(10 * LONG).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    assert!(guard.remaining() <= LONG);

    migration.finish();
    guard.extend(10 * LONG).await.unwrap();
    guard.release().await.unwrap();
}

/// The waiter's script empties the queue, and from then on the node refuses it that key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn waiter_that_comes_in_while_the_slot_moves_brings_its_lower_limit() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "lower");
    let (others, waiter) = (client(&cluster), client(&cluster));
    // With a longer lease the holders would subscribe too, and renew when that is cut. Their renewal would
    // admit the waiter by a message that it cannot hear.
    let of_five = || others.on(&key).options(LockOptions::new().max_holders(5)).lease(LONG);
    let _stays = of_five().acquire().await.unwrap();
    let expires = of_five().acquire().await.unwrap();
    let [queue, holders] = ["queue", "holders"].map(|name| format!("distlock:{{{key}}}:{name}"));
    let of_two = waiter.on(&key).options(LockOptions::new().max_holders(2)).wait(LONG);

    let (guard, migration) = tokio::join!(of_two.acquire(), async {
        eventually("it waits", SOON, async || cluster.run::<bool>(&["EXISTS", &queue])).await;
        let migration = cluster.begin_to_move(&key, 0, 1);
        cluster.run::<()>(&["ZADD", &holders, "1", expires.owner()]);
        // A lost subscription makes the waiter ask again.
        cluster.server(0).run::<()>(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        let has_come =
            async || !cluster.server(0).run::<Vec<String>>(&["KEYS", "*"]).contains(&queue);
        eventually("it has left the queue", LONG, has_come).await;
        let value = cluster.get(&key).unwrap();
        assert!(value.starts_with("shared+2/"), "{value}");
        migration
    });

    let _guard = guard.unwrap();
    migration.finish();
    assert!(of_five().try_acquire().await.unwrap().is_none());
}

/// The failover is coordinated, so no data is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn limit_holds_while_primaries_are_deposed() {
    let cluster = Cluster::planned(Plan { replicas: true, ..Plan::default() });
    let pairs = Pairs::start(&cluster, &cluster.key_at(0, "deposed"));
    pairs.go_on().await;
    cluster.depose(0);
    pairs.go_on().await;
    assert_eq!(pairs.end().await, 2);
}
