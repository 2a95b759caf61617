//! An operator replaces a healthy primary, under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use distlock::LockErrorKind;
use testkit::{
    Cluster, Plan, Proxy, RedisServer, SentinelSetup, eventually, eventually_blocking, patient,
};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;

use crate::common::{LONG, LockText, ms};

/// The former primary goes on granting until its clients have heard of the new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn sentinel_failover_gives_no_lock_two_holders() {
    let setup = block_in_place(SentinelSetup::start);
    let keys = (0..KEYS).map(|it| format!("planned:{it}")).collect();
    let fail_over = || _ = setup.wait_for_master(Some(setup.order_failover()));
    // One instance is farther from the sentinels than the others.
    let far: Vec<_> = setup.sentinels().iter().map(|it| Proxy::blind(it.address())).collect();
    far.iter().for_each(|proxy| proxy.delay_replies(ms(100)));
    let hosts: Vec<_> = far.iter().map(|proxy| proxy.address().to_string()).collect();
    let urls = [setup.url(), setup.url(), setup.url().replace(&setup.hosts(), &hosts.join(","))];
    assert_eq!(overlaps_in(urls, keys, fail_over).await, 0);
}

/// The primary stops its writes until the replica has them all, so no lock is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn cluster_failover_gives_no_lock_two_holders() {
    let cluster = block_in_place(|| Cluster::planned(Plan { replicas: true, ..Plan::default() }));
    let keys = (0..KEYS).map(|_| cluster.key_at(0, "planned")).collect();
    assert_eq!(overlaps_in([(); 3].map(|()| cluster.url()), keys, || cluster.depose(0)).await, 0);
}

/// This command stops the primary's writes too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn failover_command_gives_no_lock_two_holders() {
    let primary = RedisServer::with_arguments(&["--repl-diskless-sync-delay", "0"]);
    let replica =
        RedisServer::with_arguments(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    block_in_place(|| testkit::wait_for_replication(&primary, &replica, None));
    let address = Proxy::start(primary.address());
    let fail_over = || {
        primary.run::<()>(&["FAILOVER"]);
        eventually_blocking("the replica has taken over", LONG, || {
            replica.run::<String>(&["INFO", "replication"]).contains("role:master")
        });
        address.lead_to(replica.address());
    };
    let keys = (0..KEYS).map(|it| format!("planned:{it}")).collect();
    assert_eq!(overlaps_in([(); 3].map(|()| address.url()), keys, fail_over).await, 0);
}

#[derive(Default)]
struct Key {
    inside: AtomicUsize,
    served: AtomicUsize,
    overlaps: AtomicUsize,
}

/// Counts a locked function until it ends or is cancelled.
struct Inside<'a>(&'a Key);

impl Drop for Inside<'_> {
    fn drop(&mut self) {
        self.0.inside.fetch_sub(1, SeqCst);
    }
}

/// Three instances keep locking each key for 100 ms. Returns how often a function began beside another.
async fn overlaps_in(urls: [String; 3], names: Vec<String>, fail_over: impl FnOnce()) -> usize {
    let keys: Vec<Arc<Key>> = names.iter().map(|_| Arc::default()).collect();
    let mut callers = JoinSet::new();
    for (url, instance) in urls.into_iter().zip(0..) {
        let locks = patient(url).connect().await.unwrap();
        for ((name, key), index) in names.iter().cloned().zip(keys.iter().cloned()).zip(0..) {
            let locks = locks.clone();
            callers.spawn(async move {
                loop {
                    let call = locks.on(&name).wait(LONG).run(async |_| {
                        let _inside = Inside(&key);
                        key.overlaps.fetch_add(key.inside.fetch_add(1, SeqCst), SeqCst);
                        sleep(ms(100)).await;
                        key.served.fetch_add(1, SeqCst);
                    });
                    if let Err(error) = call.await {
                        assert!(matches!(error.kind(), LockErrorKind::Lost { .. }), "{error}");
                    }
                    // So that a key is sometimes free, and sometimes awaited.
                    sleep(ms(150 + 70 * instance + 11 * index)).await;
                }
            });
        }
    }
    let serves = async |calls: usize| {
        let goals: Vec<_> = keys.iter().map(|key| key.served.load(SeqCst) + calls).collect();
        eventually("each key is served", LONG, async || {
            keys.iter().zip(&goals).all(|(key, goal)| key.served.load(SeqCst) >= *goal)
        })
        .await;
    };
    serves(3).await;
    block_in_place(fail_over);
    serves(20).await;
    assert!(callers.try_join_next().is_none(), "a caller has failed");
    keys.iter().map(|key| key.overlaps.load(SeqCst)).sum()
}

const KEYS: usize = 8;
