//! Redisson's format in a cluster, among clients of ours. Redisson itself is in `tests/peers/`.

use std::time::Instant;

use distlock::LockErrorKind;
use distlock::settings::{ClientSettings, LockClientBuilder};
use testkit::{Cluster, eventually, patient, unique_key};

use super::{Load, go_on};
use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, SOON, WOKEN, unpolled};

fn builder(cluster: &Cluster) -> LockClientBuilder {
    patient(format!("redisson+{}", cluster.url())).wait(LONG).lease(LONG)
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn release_wakes_a_waiter_on_either_kind_of_channel() {
    let cluster = Cluster::start();
    for channels in [|builder| builder, LockClientBuilder::without_sharded_channels] {
        let [first, second] = [(); 2].map(|()| unpolled(channels(builder(&cluster))));
        let key = unique_key("woken");
        let guard = first.on(&key).acquire().await.unwrap();
        let asked = cluster.calls_of("hscan");
        let waiting = tokio::spawn(second.on(&key).acquire());
        // The direct try and the contender each look up the holder with `HSCAN`.
        eventually("it waits", SOON, async || cluster.calls_of("hscan") >= asked + 2).await;
        let start = Instant::now();

        guard.release().await.unwrap();

        let guard = waiting.await.unwrap().unwrap();
        assert!(start.elapsed() < WOKEN, "no timer is that early: {:?}", start.elapsed());
        assert_eq!(cluster.run::<Vec<String>>(&["HKEYS", &key]), [guard.owner()]);
        guard.release().await.unwrap();
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn release_uses_no_sharded_channel_if_the_settings_turn_them_off() {
    let cluster = Cluster::start();
    let mut settings = ClientSettings::new(format!("redisson+{}", cluster.url()));
    settings.sharded_channels = Some(false);
    let locks = settings.builder().response_timeout(LONG).wait(LONG).connect().await.unwrap();
    let guard = locks.on(&cluster.key_at(0, "stock")).acquire().await.unwrap();
    let before = cluster.calls_at(0, "spublish");

    guard.release().await.unwrap();

    assert_eq!(cluster.calls_at(0, "spublish"), before);
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn locks_of_many_slots_are_renewed() {
    let cluster = Cluster::shared();
    let client = builder(&cluster).lease(RENEWED).strict().build().unwrap();
    let mut guards = Vec::new();
    for _ in 0..20 {
        guards.push(client.on(&unique_key("renewed")).acquire().await.unwrap());
    }
    tokio::time::sleep(PAST_ONE_LEASE).await;
    for guard in guards {
        guard.check().unwrap();
        guard.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn slot_moves_under_load() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "moves");
    let loads = [Load::start_with(|| builder(&cluster), &key)];
    for (from, to) in [(0, 1), (1, 0), (0, 2)] {
        go_on(&loads).await;
        let migration = cluster.begin_to_move(&key, from, to);
        go_on(&loads).await;
        migration.move_keys();
        go_on(&loads).await;
        migration.finish();
    }
    go_on(&loads).await;
    let [load] = loads;
    assert_eq!(load.end().await, [""; 0]);
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn release_on_the_old_node_of_a_moving_slot_succeeds() {
    let cluster = Cluster::start();
    let key = cluster.key_at(0, "leaves");
    let client = builder(&cluster).build().unwrap();
    let guard = client.on(&key).acquire().await.unwrap();
    let _migration = cluster.begin_to_move(&key, 0, 1);

    guard.release().await.unwrap();

    assert_eq!(client.stats().failed_releases, 0);
    assert_eq!(cluster.server(0).run::<Vec<String>>(&["KEYS", &key]), [""; 0]);
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn key_that_java_could_not_release_is_refused() {
    let cluster = Cluster::shared();
    let client = builder(&cluster).build().unwrap();
    for key in ["a{b", "a}b", "{}x"] {
        let error = client.on(key).acquire().await.unwrap_err();
        assert!(!error.is_retryable());
        assert!(error.to_string().contains("hash tag"), "{error:?}");
        assert_eq!(cluster.run::<u64>(&["EXISTS", key]), 0);
    }
    client.on(&unique_key("{a}b")).fencing().run(async |_| ()).await.unwrap();
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn what_the_format_lacks_is_refused_also_where_replicas_are_waited_for() {
    let cluster = Cluster::shared();
    for replicas in [0, 1] {
        let client = builder(&cluster).min_replicas(replicas).wait(SOON).build().unwrap();
        let error = client.on("lacking").shared().acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
        let error = client.on("lacking").min_hold(SOON).acquire().await.unwrap_err();
        assert!(error.to_string().contains("Redisson"), "{error}");
    }
}
