//! Slots move from node to node.

use std::time::Instant;

use testkit::{Cluster, CommandLog, acquire_command, eventually, patient};
use tokio::task::JoinSet;

use super::{Load, client, go_on};
use crate::common::{LONG, LockText, SOON, WOKEN, calls_wait, literal, ms, unpolled};

/// A request to the slot's old node is redirected, and later requests go straight to the new node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lock_whose_slot_has_moved_is_found_again() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "moved");
    let client = client(&cluster);
    let guard = client.on(&key).acquire().await.unwrap();

    cluster.begin_to_move(&key, 0, 1).finish();
    guard.extend(ms(20_000)).await.unwrap();
    guard.release().await.unwrap();

    assert_eq!(cluster.get(&key), None);
    let log = CommandLog::start(cluster.server(1));
    eventually("it goes there at once", SOON, async || {
        let mark = log.mark();
        client.on(&key).acquire().await.unwrap().release().await.unwrap();
        log.since(mark).iter().any(|command| command.starts_with(acquire_command()))
            && !log.since(mark).iter().any(|command| command.starts_with("ASKING"))
    })
    .await;
}

/// While a slot migrates, Redis refuses a script that names both a lock and a missing queue key.
/// Every step must still work, on either node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lock_is_taken_waited_for_and_released_while_its_slot_is_on_its_way() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "way");
    let (first, second) = (client(&cluster), client(&cluster));
    let before = first.on(&key).fencing().acquire().await.unwrap();
    let token = before.fencing_token().await.unwrap();
    let migration = cluster.begin_to_move(&key, 0, 1);

    // The lock is still on the old node.
    before.extend(ms(20_000)).await.unwrap();
    let (waited, released) = tokio::join!(second.on(&key).fencing().acquire(), async {
        calls_wait(&second, &key, 1).await;
        before.release().await
    });
    released.unwrap();
    let during = waited.unwrap();
    assert!(during.fencing_token().await.unwrap() > token);
    // The lock is on the new node, which accepts only redirected requests (`ASKING`).
    during.extend(ms(20_000)).await.unwrap();
    assert_eq!(first.holder(literal(&key)).await.unwrap().unwrap().0, during.owner());
    let (waited, released) = tokio::join!(first.on(&key).acquire(), async {
        calls_wait(&first, &key, 1).await;
        during.release().await
    });
    released.unwrap();
    let last = waited.unwrap();
    migration.finish();
    last.extend(ms(20_000)).await.unwrap();
    last.release().await.unwrap();
    assert_eq!(cluster.get(&key), None);
}

/// Waiters that were already queued are served during and after the migration.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn waiters_outlast_the_move_of_their_slot() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "queue");
    let holder = unpolled(patient(cluster.url()));
    let guard = holder.on(&key).lease(LONG).acquire().await.unwrap();
    let mut waiters = JoinSet::new();
    for _ in 0..4 {
        let (client, key) = (unpolled(patient(cluster.url())), key.clone());
        waiters.spawn(async move {
            client.on(&key).wait(LONG).acquire().await.unwrap().release().await.unwrap();
        });
    }
    let queue = format!("distlock:{{{key}}}:queue");
    eventually("they wait", SOON, async || cluster.run::<u64>(&["ZCARD", &queue]) == 4).await;
    let migration = cluster.begin_to_move(&key, 0, 1);
    let start = Instant::now();

    guard.release().await.unwrap();
    waiters.join_next().await.unwrap().unwrap();
    let first = start.elapsed();
    migration.finish();
    waiters.join_all().await;

    assert!(first < WOKEN, "no timer is that early: {first:?}");
    eventually("it is free", SOON, async || cluster.get(&key).is_none()).await;
}

/// A slot goes back and forth under load: nothing overlaps, hangs or fails.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn slot_moves_back_and_forth_under_load() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "forth");
    let keys = [format!("{{{key}}}:a"), format!("{{{key}}}:b"), cluster.key_at(2, "still")];
    let loads = keys.each_ref().map(|key| Load::start(&cluster, key));

    for round in 0..6 {
        let (from, to) = (round % 2, (round + 1) % 2);
        go_on(&loads).await;
        let migration = cluster.begin_to_move(&key, from, to);
        go_on(&loads).await;
        migration.move_keys();
        go_on(&loads).await;
        migration.finish();
    }
    go_on(&loads).await;

    for (load, key) in loads.into_iter().zip(keys) {
        let failures = load.end().await;
        assert!(failures.is_empty(), "{failures:#?}");
        eventually("it is free", SOON, async || cluster.get(&key).is_none()).await;
    }
}
