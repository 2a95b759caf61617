//! A client that hears from neither the sentinels nor the replicas may be cut off with a replaced primary.
//!
//! The stage `network` tests this with a real partition.

use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use futures_util::future::join_all;
use testkit::{Proxy, RedisServer, SentinelSetup, eventually, patient, unique_key};
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};

use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, ms, renews};

async fn connect(url: &str) -> LockClient {
    patient(url).lease(RENEWED).connect().await.unwrap()
}

fn replicas(setup: &SentinelSetup) -> Vec<&RedisServer> {
    let primary = setup.wait_for_master(None).port();
    setup.servers().iter().filter(|it| it.port() != primary).collect()
}

async fn assert_locks_go_on(locks: &LockClient) {
    let guard = locks.on(&unique_key("held")).acquire().await.unwrap();
    // Longer than the client needs to miss its sentinels, and the primary its replicas.
    sleep(PAST_ONE_LEASE).await;
    renews(locks, 2).await;
    assert!(!guard.is_lost());
    assert!(locks.on(&unique_key("new")).try_acquire().await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn primary_without_replicas_and_most_sentinels_grants_and_renews_nothing() {
    let setup = block_in_place(SentinelSetup::start);
    let (locks, replicas) = (connect(&setup.url()).await, replicas(&setup));
    let guard = locks.on("held").acquire().await.unwrap();

    (1..3).for_each(|index| setup.kill_sentinel(index));
    replicas.iter().for_each(|replica| replica.pause());

    eventually("the holder stops", LONG, async || guard.is_lost()).await;
    let newcomer = patient(setup.url()).build().unwrap();
    for locks in [&locks, &newcomer] {
        let error = locks.on(&unique_key("new")).try_acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend);
        assert!(error.to_string().contains("may have been replaced"), "{error}");
    }

    replicas[0].resume();
    locks.on("held").wait(LONG).run(async |_| ()).await.unwrap();
}

/// By default, a primary frees its replication backlog an hour after it has lost its replicas.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn primary_grants_nothing_however_long_it_is_cut_off() {
    let setup = block_in_place(SentinelSetup::start);
    let primary = setup.wait_for_master(None);
    primary.run::<()>(&["CONFIG", "SET", "repl-backlog-ttl", "1"]);
    replicas(&setup).iter().for_each(|replica| replica.kill());
    (1..3).for_each(|index| setup.kill_sentinel(index));
    eventually("the backlog is freed", LONG, async || {
        primary.run::<String>(&["INFO", "replication"]).contains("repl_backlog_active:0")
    })
    .await;

    let error = patient(setup.url()).build().unwrap().on("late").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("may have been replaced"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn locks_go_on_with_one_replica_and_no_sentinel() {
    let setup = block_in_place(SentinelSetup::start);
    let locks = connect(&setup.url()).await;
    replicas(&setup)[0].kill();
    (0..3).for_each(|index| setup.kill_sentinel(index));
    assert_locks_go_on(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn locks_go_on_with_most_sentinels_and_no_replica() {
    let setup = block_in_place(SentinelSetup::start);
    let locks = connect(&setup.url()).await;
    replicas(&setup).iter().for_each(|replica| replica.kill());
    setup.kill_sentinel(0);
    assert_locks_go_on(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn locks_go_on_without_a_replica_if_the_sentinels_only_end_their_connections() {
    let setup = block_in_place(SentinelSetup::start);
    let locks = connect(&setup.url()).await;
    let guard = locks.on("held").acquire().await.unwrap();
    renews(&locks, 1).await;
    replicas(&setup).iter().for_each(|replica| replica.kill());

    for kind in ["normal", "pubsub"] {
        setup.run_at_sentinels::<usize>(&["CLIENT", "KILL", "TYPE", kind]);
    }

    let start = Instant::now();
    while start.elapsed() < PAST_ONE_LEASE {
        assert!(locks.on(&unique_key("new")).try_acquire().await.unwrap().is_some());
        sleep(ms(20)).await;
    }
    assert!(!guard.is_lost());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn new_client_is_served_without_a_replica_if_most_sentinels_are_only_far_away() {
    let setup = block_in_place(SentinelSetup::start);
    replicas(&setup).iter().for_each(|replica| replica.kill());
    let links = Vec::from_iter(setup.sentinels().iter().map(|it| Proxy::start(it.address())));
    links[1..].iter().for_each(|link| link.delay_replies(ms(150)));
    let hosts = Vec::from_iter(links.iter().map(|link| link.address().to_string())).join(",");

    for _ in 0..3 {
        // With the default timeout, it connects before the distant sentinels have answered.
        let locks = patient(setup.url().replace(&setup.hosts(), &hosts));
        let locks = locks.connect_timeout(ms(1_000)).build().unwrap();
        assert!(locks.on(&unique_key("new")).try_acquire().await.unwrap().is_some());
    }
}

/// `run_unlocked` runs only after an outage, which a `Timeout` is not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn new_client_with_a_short_wait_reports_an_outage_if_most_sentinels_refuse_it() {
    let setup = block_in_place(SentinelSetup::start);
    replicas(&setup).iter().for_each(|replica| replica.kill());
    (1..3).for_each(|index| setup.kill_sentinel(index));

    // On a busy machine, connecting can use up the wait.
    eventually("a first call names the outage", LONG, async || {
        let locks = patient(setup.url()).connect_timeout(ms(1_000)).build().unwrap();
        let error = locks.on(&unique_key("new")).wait(ms(1_500)).acquire().await.unwrap_err();
        error.kind() == LockErrorKind::Backend && error.to_string().contains("have been replaced")
    })
    .await;
}

/// A frozen sentinel accepts connections, so for a moment it looks like one that is only far away.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn run_unlocked_call_with_a_short_wait_runs_if_most_sentinels_are_frozen() {
    #[distributed_lock(key = "cache:<id>", client = locks, wait = "500ms", on_unavailable = "run_unlocked")]
    async fn refill(locks: &LockClient, id: u64) -> Result<(), LockError> {
        Ok(())
    }
    let setup = block_in_place(SentinelSetup::start);
    replicas(&setup).iter().for_each(|replica| replica.kill());
    (1..3).for_each(|index| setup.pause_sentinel(index));

    // On a busy machine, connecting can use up the wait.
    eventually("no call of a new client fails", LONG, async || {
        let locks = LockClient::builder().url(setup.url()).build().unwrap();
        let call = async |id| {
            sleep(ms(id * 50)).await;
            refill(&locks, id).await.err()
        };
        let errors = Vec::from_iter(join_all((0..60).map(call)).await.into_iter().flatten());
        println!("{} of 60 calls have failed: {:?}", errors.len(), errors.first());
        errors.is_empty()
    })
    .await;
}

/// The name may stand for several sentinels, of which only the one that was reached is down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn locks_go_on_with_one_host_name_for_all_sentinels() {
    let setup = block_in_place(SentinelSetup::start);
    let name = setup.sentinels()[0].address().to_string();
    let locks = connect(&setup.url().replace(&setup.hosts(), &name)).await;
    replicas(&setup).iter().for_each(|replica| replica.kill());
    setup.kill_sentinel(0);
    assert_locks_go_on(&locks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn healthy_calls_do_not_ask_for_replicas() {
    let setup = block_in_place(SentinelSetup::start);
    let locks = connect(&setup.url()).await;
    let guard = locks.on("held").acquire().await.unwrap();
    // Sentinels send `INFO` too, so only this client's connections can tell: each shows its last command.
    let primary = setup.wait_for_master(None);
    for _ in 0..3 {
        renews(&locks, 1).await;
        let new = locks.on(&unique_key("new")).acquire().await.unwrap();
        let clients: String = primary.run(&["CLIENT", "LIST", "TYPE", "normal"]);
        let mut ours = clients.lines().filter(|line| !line.contains("name=sentinel"));
        assert!(!ours.any(|line| line.contains("cmd=info")), "{clients}");
        new.release().await.unwrap();
    }
    guard.release().await.unwrap();
}
