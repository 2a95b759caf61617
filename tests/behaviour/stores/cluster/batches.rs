//! Concurrent requests are batched per node.

use std::time::Instant;

use distlock::{LockClient, LockGuard};
use futures_util::future::{join_all, try_join_all};
use testkit::scripts::{RELEASE, call_of};
use testkit::{Cluster, Plan, eventually, patient, unique_key};
use tokio::time::timeout;

use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, SOON, WOKEN, unpolled};

const LOCKS: usize = 90;

fn client(cluster: &Cluster) -> LockClient {
    let client = patient(cluster.url()).wait(LONG);
    unpolled(client.strict())
}

fn keys() -> Vec<String> {
    (0..LOCKS).map(|_| unique_key("batch")).collect()
}

async fn take(client: &LockClient, keys: &[String]) -> Vec<LockGuard> {
    try_join_all(keys.iter().map(|key| client.on(key).acquire())).await.unwrap()
}

async fn take_and_release(cluster: &Cluster, client: &LockClient, keys: &[String]) {
    try_join_all(take(client, keys).await.into_iter().map(LockGuard::release)).await.unwrap();
    assert!(keys.iter().all(|key| cluster.get(key).is_none()));
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn releases_of_many_slots_share_scripts_and_each_gets_its_own_answer() {
    let (cluster, keys) = (Cluster::start(), keys());
    let (client, other) = (client(&cluster), client(&cluster));
    let guards = take(&client, &keys).await;
    let (taken, gone, awaited) = (40, 50, 60);
    cluster.run::<()>(&["SET", &keys[taken], "theirs", "PX", "60000"]);
    cluster.run::<()>(&["DEL", &keys[gone]]);
    let waiting = tokio::spawn(other.on(&keys[awaited]).acquire());
    let queue = format!("distlock:{{{}}}:queue", keys[awaited]);
    eventually("it waits", SOON, async || cluster.run::<u64>(&["ZCARD", &queue]) == 1).await;
    let (before, start) = (cluster.calls_of("evalsha"), Instant::now());

    let answers = join_all(guards.into_iter().map(LockGuard::release)).await;

    let heir = waiting.await.unwrap().unwrap();
    assert!(start.elapsed() < WOKEN, "no timer is that early: {:?}", start.elapsed());
    let scripts = cluster.calls_of("evalsha") - before;
    assert!(scripts < LOCKS as u64 / 3, "{scripts}");
    let failed: Vec<_> = (0..LOCKS).filter(|at| answers[*at].is_err()).collect();
    assert_eq!(failed, [taken, gone]);
    let left: Vec<_> = keys.iter().filter_map(|key| cluster.get(key)).collect();
    assert_eq!(left, ["theirs", heir.owner()]);
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn slots_that_move_spoil_no_batch() {
    let (cluster, mut keys) = (Cluster::start(), keys());
    let client = client(&cluster);
    let key = cluster.key_at(0, "moves");
    keys[LOCKS / 2].clone_from(&key);
    let guards = take(&client, &keys).await;

    let migration = cluster.begin_to_move(&key, 0, 1);
    try_join_all(guards.into_iter().map(LockGuard::release)).await.unwrap();
    let guards = take(&client, &keys).await;
    try_join_all(guards.into_iter().map(LockGuard::release)).await.unwrap();
    migration.finish();

    take_and_release(&cluster, &client, &keys).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn locks_of_several_slots_are_released_where_scripts_must_declare_their_keys() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let (client, keys) = (client(&cluster), keys());
    let without_keys = format!("{} 0", call_of(RELEASE));
    let proxy = cluster.proxy(0);
    proxy.answer_next(&without_keys, "-ERR this script uses keys that it does not declare");
    let tries = || proxy.requests().iter().filter(|it| it.starts_with(&without_keys)).count();
    take_and_release(&cluster, &client, &keys).await;
    let before = tries();

    take_and_release(&cluster, &client, &keys).await;

    assert!(before > 0);
    assert_eq!(tries(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn keys_with_one_hash_tag_are_renewed_while_their_slot_is_half_moved() {
    let cluster = Cluster::start();
    let (client, tag) = (client(&cluster), cluster.key_at(0, "tag"));
    let keys = ["moves", "stays"].map(|name| format!("{{{tag}}}:{name}"));
    // Acquired together, so that they are renewed together.
    let calls = keys.iter().map(|key| client.on(key).lease(RENEWED).acquire());
    let guards = try_join_all(calls).await.unwrap();

    let migration = cluster.begin_to_move(&tag, 0, 1);
    let port = cluster.server(1).port().to_string();
    cluster.server(0).run::<()>(&["MIGRATE", "127.0.0.1", &port, &keys[0], "0", "30000"]);

    assert!(timeout(PAST_ONE_LEASE, guards[0].lost()).await.is_err(), "lost");
    migration.finish();
    try_join_all(guards.into_iter().map(LockGuard::release)).await.unwrap();
}
