//! Primaries are deposed, killed and frozen.

use std::time::Instant;

use distlock::LockClient;
use testkit::{Cluster, Plan, eventually, patient};

use super::{CLIENTS, Load, client, go_on};
use crate::common::{LONG, LockText, SOON, WOKEN, literal, ms, unpolled};
use crate::waiting::outage::runs_unlocked;

/// Replicas are never asked. The first request after the failover is a release, a renewal, an acquire.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn deposed_primary_is_left_for_its_successor() {
    let cluster = Cluster::planned(Plan { replicas: true, ..Plan::default() });
    let keys = [0; 3].map(|node| cluster.key_at(node, "deposed"));
    let (first, second) = (client(&cluster), client(&cluster));
    let released = first.on(&keys[0]).acquire().await.unwrap();
    let renewed = first.on(&keys[1]).lease(ms(3_000)).acquire().await.unwrap();
    second.on(&keys[2]).acquire().await.unwrap().release().await.unwrap();

    assert!(second.holder(literal(&keys[0])).await.unwrap().is_some());
    // Replication sends a script's effects, not the script, so it does not count here.
    let scripts =
        |replica| cluster.calls_at(replica, "evalsha") + cluster.calls_at(replica, "eval");
    assert_eq!([3, 4, 5].map(scripts), [0; 3]);

    cluster.depose(0);

    released.release().await.unwrap();
    let start = Instant::now();
    for round in 0..6 {
        let client = if round % 2 == 0 { &second } else { &first };
        client.on(&keys[2]).acquire().await.unwrap().release().await.unwrap();
        client.on(&keys[0]).acquire().await.unwrap().release().await.unwrap();
    }
    assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
    tokio::time::sleep(ms(3_500)).await;
    assert!(!renewed.is_lost(), "it was renewed at the successor");
    assert_eq!(cluster.get(&keys[1]).as_deref(), Some(renewed.owner()));
    renewed.release().await.unwrap();
}

/// The client had no connection to that node, and still takes it for the primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn new_connection_to_a_deposed_primary_is_redirected() {
    let cluster = Cluster::planned(Plan { replicas: true, ..Plan::default() });
    let client = patient(format!("redis-cluster://{}", cluster.address(1))).build().unwrap();
    client.holder(literal(&cluster.key_at(1, "learns"))).await.unwrap();
    cluster.depose(0);
    eventually("it is a replica", LONG, async || !cluster.is_primary(0)).await;

    let guard = client.on(&cluster.key_at(0, "redirected")).try_acquire().await.unwrap();

    guard.expect("it was free").release().await.unwrap();
}

/// A coordinated failover loses no data, so nothing may overlap, hang or fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn primaries_are_deposed_under_load() {
    let cluster = Cluster::planned(Plan { replicas: true, ..Plan::default() });
    let keys = [cluster.key_at(0, "deposed"), cluster.key_at(1, "beside")];
    let loads = keys.each_ref().map(|key| Load::start(&cluster, key));
    go_on(&loads).await;
    for node in [0, 1] {
        cluster.depose(node);
        go_on(&loads).await;
    }
    for load in loads {
        let failures = load.end().await;
        assert!(failures.is_empty(), "{failures:#?}");
    }
}

/// Unreplicated writes die with the primary, so an overlap cannot be ruled out. Replicated locks
/// survive, and other slots are unaffected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn killed_primary_is_followed_by_its_replica_under_load() {
    let cluster = Cluster::planned(Plan { replicas: true, ..Plan::default() });
    let held = cluster.key_at(0, "held");
    let client = client(&cluster);
    let guard = client.on(&held).lease(ms(6_000)).acquire().await.unwrap();
    // If a connection ends during its handshake, the `redis` crate may return neither a reply nor an error.
    // That timeout must end within the load's `wait`, so that the call can try again.
    let builder = || patient(cluster.url()).connect_timeout(SOON);
    let mut hit = Load::start_with(builder, &cluster.key_at(0, "load"));
    let beside = Load::start(&cluster, &cluster.key_at(1, "load"));
    hit.goes_on(10, SOON).await;

    cluster.server(0).kill();
    eventually("its replica is elected", LONG, async || {
        beside.goes_on(5, ms(2_500)).await;
        cluster.is_primary(3)
    })
    .await;
    let start = Instant::now();
    hit.goes_on(10, SOON).await;

    assert!(start.elapsed() < SOON, "{:?} after the election", start.elapsed());
    tokio::time::sleep(ms(6_000)).await;
    assert!(!guard.is_lost(), "it was passed on long before, and renewed since");
    assert_eq!(cluster.get(&held).as_deref(), Some(guard.owner()));
    guard.release().await.unwrap();
    // A grant whose token could not be drawn any more is given up at once.
    let failures = hit.stop().await;
    assert!(failures.iter().all(|error| error.contains("unavailable")), "{failures:#?}");
    assert!(failures.len() <= CLIENTS, "{failures:#?}");
    let failures = beside.end().await;
    assert!(failures.is_empty(), "{failures:#?}");
}

/// A frozen node affects only its own slots. Holders, waiters and new clients on other nodes carry
/// on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn silent_node_harms_its_own_slots_only() {
    let cluster = Cluster::start();
    let [silent, held, passed] = [0, 1, 2].map(|node| cluster.key_at(node, "silent"));
    let client = LockClient::builder().url(cluster.url()).lease(ms(3_000)).build().unwrap();
    let lost = client.on(&silent).acquire().await.unwrap();
    let kept = client.on(&held).acquire().await.unwrap();
    let load = Load::start(&cluster, &passed);
    load.goes_on(10, SOON).await;

    cluster.server(0).pause();
    let start = Instant::now();
    while start.elapsed() < ms(5_000) {
        load.goes_on(5, ms(2_500)).await;
        // A call to the frozen node fails in time and delays no other call.
        let error = client.on(&silent).wait(ms(200)).acquire().await.unwrap_err();
        assert!(error.is_retryable(), "{error}");
        assert!(!kept.is_lost(), "renewed all along");
        let late = LockClient::builder().url(cluster.url()).build().unwrap();
        late.on(&cluster.key_at(1, "late")).acquire().await.unwrap().release().await.unwrap();
    }
    assert!(lost.is_lost());
    cluster.server(0).resume();

    eventually("it takes part again", ms(10_000), async || {
        client.on(&silent).wait(ms(500)).acquire().await.is_ok()
    })
    .await;
    kept.release().await.unwrap();
    let failures = load.end().await;
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Nothing is sent on a subscription's connection, so its death shows only on the node's other one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn waiter_is_woken_again_after_its_connections_to_a_node_have_died() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let key = cluster.key_at(0, "deaf");
    let queue = format!("distlock:{{{key}}}:queue");
    let waiter = unpolled(patient(cluster.url()).response_timeout(SOON));
    for _ in 0..2 {
        let guard = unpolled(patient(cluster.url())).on(&key).acquire().await.unwrap();
        let (waited, released_at) = tokio::join!(waiter.on(&key).wait(2 * LONG).acquire(), async {
            eventually("it waits", LONG, async || cluster.run::<bool>(&["EXISTS", &queue])).await;
            guard.release().await.unwrap();
            Instant::now()
        });
        assert!(released_at.elapsed() < WOKEN, "{:?}", released_at.elapsed());
        waited.unwrap().release().await.unwrap();

        cluster.proxy(0).blackhole();
        cluster.proxy(0).heal();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn call_that_never_reached_its_node_owes_no_release() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let (key, client) = (cluster.key_at(2, "unreached"), client(&cluster));
    cluster.proxy(2).refuse();
    client.on(&cluster.key_at(0, "reached")).acquire().await.unwrap().release().await.unwrap();

    let request = || client.on(&key).lease(LONG).wait(ms(500));
    for request in [request(), request().shared(), request().fencing()] {
        request.acquire().await.unwrap_err();
    }

    client.shutdown(SOON).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn outage_of_one_primary_is_none_of_the_others_and_is_not_ended_by_them() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let [silent, far] = [0, 1].map(|node| cluster.key_at(node, "outage"));
    let builder = LockClient::builder().url(cluster.url()).wait(LONG);
    let client = builder.connect_timeout(SOON).response_timeout(SOON).connect().await.unwrap();
    cluster.proxy(0).blackhole();
    cluster.proxy(1).delay_replies(ms(100));
    let is_down = async |key| matches!(runs_unlocked(&client, key, ms(20)).await, Ok(true));

    eventually("it is an outage", LONG, async || is_down(&silent).await).await;

    assert!(!is_down(&far).await);
    client.on(&far).run(|_| async {}).await.unwrap();
    assert!(is_down(&silent).await);
}
