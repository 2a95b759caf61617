//! A shard that is down, beside shards that answer.

use distlock::{LockClient, LockError, LockErrorKind, LockGuard, LockKey, distributed_lock};
use testkit::{Cluster, Plan, eventually, patient};
use tokio::time::timeout;

use super::client;
use crate::common::{ANSWERED, LONG, LockText, literal, ms, renews};

/// Returns whether the body ran without its locks.
#[distributed_lock(keys = keys.to_vec(), client = client, wait = "3s", guard = held, on_unavailable = "run_unlocked")]
async fn cart(client: &LockClient, keys: [LockKey; 2]) -> Result<bool, LockError> {
    Ok(held.is_none())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn no_function_runs_unlocked_beside_a_holder_on_a_healthy_shard() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let (client, other) = (client(&cluster), client(&cluster));
    let healthy = cluster.key_at(1, "m");
    let holder = other.on(&healthy).acquire().await.unwrap();
    client.holder(literal(&healthy)).await.unwrap();
    let dead = ["a", "z"].map(|first_or_last| cluster.key_at(0, first_or_last));
    cluster.proxy(0).refuse();
    cluster.proxy(0).cut();
    let with = |dead: &str| cart(&client, [literal(dead), literal(&healthy)]);

    for dead in &dead {
        let error = with(dead).await.unwrap_err();
        let answer = (error.kind(), error.key(), error.owner());
        assert_eq!(answer, (LockErrorKind::Timeout, Some(&*healthy), Some(holder.owner())));
    }

    holder.release().await.unwrap();
    for dead in &dead {
        assert!(with(dead).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn frozen_node_costs_no_hold_on_the_other_nodes() {
    let cluster = Cluster::start();
    let client = patient(cluster.url()).lease(ms(6_000)).build().unwrap();
    let (mut on_frozen, mut on_others) = (Vec::new(), Vec::new());
    // Alternate, so that the holds of all nodes are due together.
    for node in (0..3).cycle().take(120) {
        let guard = client.on(&cluster.key_at(node, "frozen")).acquire().await.unwrap();
        if node == 0 { &mut on_frozen } else { &mut on_others }.push(guard);
    }

    cluster.server(0).pause();

    let are_lost = async || on_frozen.iter().all(|guard: &LockGuard| guard.is_lost());
    eventually("the holds on the frozen node are lost", LONG, are_lost).await;
    renews(&client, on_others.len() as u64).await;
    assert_eq!(on_others.iter().filter(|guard| guard.is_lost()).count(), 0);
}

/// The client looks for a successor of the dead node, which takes long while the other nodes are silent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn call_that_waits_reports_a_refusing_node_although_the_others_are_silent() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let client = client(&cluster);
    client.holder(literal(&cluster.key_at(1, "learns"))).await.unwrap();
    // Idle for long enough that the slot map counts as old.
    tokio::time::sleep(ms(1_000)).await;
    cluster.proxy(0).refuse();
    cluster.proxy(0).cut();
    [1, 2].into_iter().for_each(|node| cluster.proxy(node).blackhole());

    let error = client.on(&cluster.key_at(0, "dead")).wait(ANSWERED).acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn try_lock_looks_for_a_successor_for_at_most_one_connect_timeout() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    // The silent nodes would keep the search going for the whole response timeout.
    let client = patient(cluster.url()).connect_timeout(ANSWERED).response_timeout(LONG);
    let client = client.build().unwrap();
    client.holder(literal(&cluster.key_at(1, "learns"))).await.unwrap();
    // Idle for long enough that the slot map counts as old.
    tokio::time::sleep(ms(1_000)).await;
    cluster.proxy(0).refuse();
    cluster.proxy(0).cut();
    [1, 2].into_iter().for_each(|node| cluster.proxy(node).blackhole());

    let outcome = timeout(LONG / 2, client.on(&cluster.key_at(0, "dead")).try_acquire()).await;

    assert_eq!(outcome.unwrap().unwrap_err().kind(), LockErrorKind::Backend);
}
