//! A primary dies, and its successor lacks the latest locks.

use distlock::LockClient;
use testkit::{Cluster, Data, Plan, Proxy, RedisServer, SentinelSetup, patient, unique_key};
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::{forget, hold, overlaps};
use crate::common::{LockText, ms};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn holders_stop_before_the_successor_under_sentinels_grants_their_locks() {
    let setup = block_in_place(SentinelSetup::start);
    let keys = [(); HOLDERS].map(|()| unique_key("failover"));
    let holders = hold(&setup.url(), &keys).await;
    let rival = patient(setup.url()).connect().await.unwrap();
    let primary = setup.wait_for_master(None);
    let replicas = setup.servers().iter().filter(|it| it.port() != primary.port());
    block_in_place(|| replicas.for_each(|replica| forget(replica, &keys)));

    primary.kill();

    assert_eq!(overlaps(&rival, &holders).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn holders_stop_before_the_successor_in_a_cluster_grants_their_locks() {
    let cluster = block_in_place(|| Cluster::planned(Plan { replicas: true, ..Plan::default() }));
    let keys = [(); HOLDERS].map(|()| cluster.key_at(0, "failover"));
    let holders = hold(&cluster.url(), &keys).await;
    let rival = patient(cluster.url()).connect().await.unwrap();
    // A cluster's replica redirects `DEL`, so the primary deletes the keys there without losing its own.
    for key in &keys {
        let script = "local value, ttl = redis.call('GET', KEYS[1]), redis.call('PTTL', KEYS[1]) \
                      redis.call('DEL', KEYS[1]) redis.set_repl(redis.REPL_NONE) \
                      redis.call('SET', KEYS[1], value, 'PX', ttl)";
        cluster.server(0).run::<()>(&["EVAL", script, "1", key]);
    }
    testkit::eventually_blocking("the replica lacks the locks", crate::common::LONG, || {
        cluster.server(3).run::<usize>(&["DBSIZE"]) < HOLDERS
    });

    cluster.server(0).kill();

    assert_eq!(overlaps(&rival, &holders).await, 0);
}

/// A node answers `CLUSTERDOWN` for its first two seconds, so its holders learn nothing in that time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn holders_stop_before_a_restarted_cluster_node_grants_their_locks() {
    let cluster = block_in_place(Cluster::start);
    let keys = [(); HOLDERS].map(|()| cluster.key_at(0, "restart"));
    let holders = hold(&cluster.url(), &keys).await;
    let rival = patient(cluster.url()).connect().await.unwrap();

    // The node keeps its place in the cluster, but has saved no keys.
    let restart = async { block_in_place(|| cluster.server(0).restart(Data::Kept)) };

    assert_eq!(tokio::join!(overlaps(&rival, &holders), restart).0, 0);
}

/// The failover is long over, and the node that has just started only redirects.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn idle_client_is_served_while_its_former_primary_in_a_cluster_returns_as_a_replica() {
    let cluster = block_in_place(|| Cluster::planned(Plan { replicas: true, ..Plan::default() }));
    let (key, idle) = (cluster.key_at(0, "idle"), patient(cluster.url()).build().unwrap());
    idle.on(&key).run(async |_| ()).await.unwrap();
    block_in_place(|| {
        cluster.depose(0);
        cluster.server(0).restart(Data::Kept);
    });

    idle.on(&key).wait(ms(1_900)).run(async |_| ()).await.unwrap();
}

/// As behind HAProxy, or the host name of a managed service. The successor has been running for long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn holders_stop_before_the_successor_at_the_same_address_grants_their_locks() {
    let [primary, successor] = [(); 2].map(|()| RedisServer::start());
    let address = Proxy::start(primary.address());
    let holders = hold(&address.url(), &[(); HOLDERS].map(|()| unique_key("failover"))).await;
    let rival = patient(address.url()).connect().await.unwrap();

    primary.kill();
    let failover = async {
        sleep(ms(4_000)).await;
        address.lead_to(successor.address());
    };

    assert_eq!(tokio::join!(overlaps(&rival, &holders), failover).0, 0);
}

/// These holders retry as they do in production, and each is at another point of a try when the outage ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn holders_with_long_timeouts_stop_first_after_an_outage_that_swallows_packets() {
    let [primary, successor] = [(); 2].map(|()| RedisServer::start());
    let connect = async |path: &Proxy| {
        let builder = LockClient::builder().url(path.url()).lease(ms(40_000));
        builder.connect_timeout(ms(3_000)).response_timeout(ms(3_000)).connect().await.unwrap()
    };
    let paths = [(); HOLDERS + 1].map(|()| Proxy::start(primary.address()));
    let (rival, mut holders) = (connect(&paths[HOLDERS]).await, Vec::new());
    for path in &paths[..HOLDERS] {
        let locks = connect(path).await;
        let guard = locks.on(&unique_key("failover")).acquire().await.unwrap();
        // This opens its connection for renewals, so that it notices the cut.
        locks.listen();
        holders.push((guard, locks));
    }
    let is_open = async || paths[..HOLDERS].iter().all(|path| path.connections() > 1);
    testkit::eventually("the holders listen", crate::common::LONG, is_open).await;
    for path in &paths {
        path.blackhole();
        path.cut();
        sleep(ms(700)).await;
    }
    for _ in 0..2 {
        rival.on("down").try_acquire().await.unwrap_err();
    }

    primary.kill();
    for path in &paths {
        path.heal();
        path.lead_to(successor.address());
    }

    assert_eq!(overlaps(&rival, &holders).await, 0);
}

const HOLDERS: usize = 6;
