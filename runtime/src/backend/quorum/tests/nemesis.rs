//! Mutual exclusion and cleanup under random network faults, one run per seed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::{HeldLock, LockClient, LockKey};

/// A small generator, the same in every run of a seed.
#[derive(Debug)]
struct Dice(Mutex<u64>);

impl Dice {
    fn below(&self, end: u64) -> u64 {
        let mut seed = self.0.lock().unwrap();
        *seed =
            seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (*seed >> 33) % end
    }
}

const SHORT_LEASE: Duration = Duration::from_millis(2_000);

/// A request is late by up to a part of the lease, or lost, and so is its reply.
fn fate(dice: &Dice) -> Fate {
    match dice.below(20) {
        0 => Fate::LOST,
        1 => Fate { to_node: Some(ms(dice.below(1_500))), back: None },
        2 => Fate { to_node: Some(ms(dice.below(400))), back: Some(ms(dice.below(100))) },
        _ => Fate { to_node: Some(ms(dice.below(4))), back: Some(ms(dice.below(4))) },
    }
}

async fn run(seed: u64, count: usize) {
    let dice = Arc::new(Dice(Mutex::new(seed)));
    let nodes: Vec<_> = (0..count).map(|_| Faulty::new()).collect();
    for node in &nodes {
        let dice = Arc::clone(&dice);
        node.fates(move |_| fate(&dice));
    }
    let inside = Arc::new(Inside::default());
    let holds = Arc::new(AtomicUsize::new(0));
    let quorums: Vec<_> = (0..3).map(|_| quorum(&nodes)).collect();
    let workers: Vec<_> = quorums
        .iter()
        .flat_map(|quorum| {
            let client = LockClient::on(Arc::clone(quorum) as Arc<dyn Backend>);
            [client.clone(), client]
        })
        .map(|client| {
            let (dice, inside, holds) =
                (Arc::clone(&dice), Arc::clone(&inside), Arc::clone(&holds));
            tokio::spawn(async move {
                for _ in 0..15 {
                    let wait = ms(dice.below(3_000));
                    let lock = client.lock(LockKey::literal("k")).lease(SHORT_LEASE).wait(wait);
                    let stay = ms(dice.below(3_000) * dice.below(2));
                    let (inside, holds) = (Arc::clone(&inside), Arc::clone(&holds));
                    let body = move |held| async move {
                        inside.enter(held);
                        holds.fetch_add(1, Ordering::SeqCst);
                        sleep(stay).await;
                    };
                    if dice.below(8) == 0 {
                        drop(tokio::time::timeout(ms(dice.below(500)), lock.run(body)).await);
                    } else {
                        drop(lock.run(body).await);
                    }
                }
            })
        })
        .collect();
    let nemesis = tokio::spawn({
        let (nodes, dice) = (nodes.clone(), Arc::clone(&dice));
        async move {
            loop {
                sleep(ms(200 + dice.below(2_000))).await;
                let victim = usize::try_from(dice.below(count as u64)).unwrap();
                nodes[victim].cut(dice.below(2) == 0);
                sleep(ms(dice.below(2_000))).await;
                nodes[victim].cut(false);
            }
        }
    });
    // Looks into the nodes, so it need not wait for a rival to walk in.
    while !workers.iter().all(tokio::task::JoinHandle::is_finished) {
        if let Some(owner) = inside.owner() {
            let on_nodes = owners(&nodes, "k");
            let votes = on_nodes.iter().flatten().filter(|it| **it == owner).count();
            assert!(votes > count / 2, "seed {seed}: {owner} holds, with {on_nodes:?}");
        }
        sleep(ms(10)).await;
    }
    for worker in workers {
        worker.await.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
    nemesis.abort();
    assert!(holds.load(Ordering::SeqCst) > 5, "seed {seed}: {holds:?} holds");
    for node in &nodes {
        node.cut(false);
        node.all(Fate::PROMPT);
    }
    sleep(2 * SHORT_LEASE).await;
    assert!(nodes.iter().all(|node| node.store.get("k").is_none()), "seed {seed}");
    // Wait for queue places taken by late requests to expire.
    sleep(crate::protocol::contender::ContenderTiming::KEEP_PLACE).await;
    assert!(nodes.iter().all(|node| node.store.is_empty()), "seed {seed}");
    assert_eq!(quorums.iter().map(|quorum| owed(quorum)).sum::<usize>(), 0, "seed {seed}");
}

/// The lock of the body that began last.
///
/// Counting bodies would not do. These drivers await one slow request after the other, so they may drop
/// a body long after its deadline, though they never poll it again.
#[derive(Default)]
struct Inside(Mutex<Option<HeldLock>>);

impl Inside {
    fn enter(&self, held: HeldLock) {
        assert_eq!(self.owner(), None, "two holders at once");
        *self.0.lock().unwrap() = Some(held);
    }

    /// Its owner, while its client takes it for valid.
    fn owner(&self) -> Option<String> {
        let last = self.0.lock().unwrap();
        last.as_ref().filter(|held| !held.is_lost()).map(|held| held.owner().to_owned())
    }
}

/// How many runs; `DISTLOCK_SEEDS` asks for more.
fn seeds(usual: u64) -> u64 {
    std::env::var("DISTLOCK_SEEDS").map_or(usual, |seeds| seeds.parse().expect("a number"))
}

#[tokio::test(start_paused = true)]
async fn three_nodes_exclude_whatever_the_network_does() {
    for seed in 0..seeds(8) {
        run(seed, 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn five_nodes_exclude_whatever_the_network_does() {
    for seed in 0..seeds(6) {
        run(seed, 5).await;
    }
}
