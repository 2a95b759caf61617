//! `min_replicas`: a lock counts only once replicas have it. Without it, a failover can lose locks.

use std::time::Duration;

use distlock::settings::LockClientBuilder;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind};
use redis::AsyncCommands;
use testkit::{
    Cluster, Plan, Proxy, RedisServer, SentinelSetup, eventually, patient, unique_key,
    wait_for_replication, woken_within,
};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::common::{
    Inside, LONG, LockText, PAST_ONE_LEASE, RENEWED, SLACK, SOON, begun, ms, renews,
};

struct Pair {
    primary: RedisServer,
    replica: RedisServer,
}

impl Pair {
    fn start() -> Self {
        let primary = RedisServer::with_arguments(&["--repl-diskless-sync-delay", "0"]);
        let port = primary.port().to_string();
        let replica = RedisServer::with_arguments(&["--replicaof", "127.0.0.1", &port]);
        wait_for_replication(&primary, &replica, None);
        Self { primary, replica }
    }

    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(self.primary.url()).response_timeout(ms(600))
    }

    fn client(&self, min_replicas: u32) -> LockClient {
        self.builder().min_replicas(min_replicas).build().unwrap()
    }

    /// Stops replication, as just before the replica is promoted.
    async fn stop_replication(&self) {
        run(&self.replica, &["REPLICAOF", "NO", "ONE"]).await;
    }

    /// Kills the primary, and returns a client of the promoted replica.
    fn fail_over(&self) -> LockClient {
        self.primary.kill();
        let builder = LockClient::builder().url(self.replica.url());
        builder.connect_timeout(LONG).response_timeout(LONG).build().unwrap()
    }
}

async fn run(server: &RedisServer, words: &[&str]) {
    let mut command = redis::cmd(words[0]);
    command.arg(&words[1..]);
    command.exec_async(&mut server.connection().await).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lock_counts_once_the_replica_has_it() {
    let pair = Pair::start();
    let client = pair.client(1);
    let guard = client.on("both").lease(RENEWED).fencing().acquire().await.unwrap();
    let mut replica = pair.replica.connection().await;
    let there: Option<String> = replica.get("both").await.unwrap();
    assert_eq!(there.as_deref(), Some(guard.owner()));
    // Wait through several renewals.
    tokio::time::sleep(PAST_ONE_LEASE).await;
    assert!(!guard.is_lost());
    guard.release().await.unwrap();

    // Now with a grant from the queue.
    let held = pair.client(0).on("queue").acquire().await.unwrap();
    let waiting = tokio::spawn(async move { client.on("queue").acquire().await.map(drop) });
    crate::common::queued_at(&pair.primary, "queue", 1).await;
    held.release().await.unwrap();
    waiting.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lock_that_the_replica_does_not_get_is_an_error_and_leaves_nothing() {
    let pair = Pair::start();
    let (client, inside) = (pair.client(1), Inside::default());
    client.on("warm").run(|_| async {}).await.unwrap();
    pair.replica.pause();
    for wait in [Duration::ZERO, ms(500)] {
        let start = Instant::now();
        let call = client.on("lags").wait(wait).run(|_| async { drop(inside.enter()) });
        let error = call.await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
        assert!(start.elapsed() < ms(500) + SLACK, "{:?}", start.elapsed());
        let mut primary = pair.primary.connection().await;
        eventually("nothing is left", SOON, async || {
            !primary.exists::<_, bool>("lags").await.unwrap()
        })
        .await;
    }
    assert_eq!(inside.total(), 0);

    pair.replica.resume();
    client.on("lags").run(|_| async { drop(inside.enter()) }).await.unwrap();
    assert_eq!(inside.total(), 1);
}

/// Without `min_replicas` the failover forgets the lock, and two hold it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn failover_to_a_replica_that_lags_forgets_a_lock_that_was_not_waited_for() {
    let pair = Pair::start();
    let client = pair.client(0);
    pair.stop_replication().await;
    let first = client.on("forgotten").lease(ms(20_000)).acquire().await.unwrap();
    let new = pair.fail_over();

    let second = new.on("forgotten").wait(Duration::ZERO).acquire().await.unwrap();

    assert!(!first.is_lost() && !second.is_lost(), "this is what min_replicas is for");
}

/// If `min_replicas` covers every replica that can be promoted, a failover never yields two
/// holders. The key `late` is never obtained; `held` is lost before the new primary grants it
/// again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn failover_to_a_replica_that_was_waited_for_makes_no_two_holders() {
    let pair = Pair::start();
    let client = pair.client(1);
    let lease = ms(1_500);
    let (tell, told) = oneshot::channel();
    let holder = begun(client.on("held").lease(lease), move |held| {
        assert!(tell.send(held).is_ok(), "the test waits");
        std::future::pending::<()>()
    })
    .await;
    let first = told.await.unwrap();
    pair.stop_replication().await;
    let error = client.on("late").wait(ms(600)).lease(lease).acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");

    let new = pair.fail_over();
    let _late = new.on("late").wait(Duration::ZERO).acquire().await.unwrap();
    // Ask the hold, not its body: a lost body is not polled any more, but dropped only when its
    // task has its turn.
    let was_lost = new.on("held").wait(ms(10_000)).run(|_| async { first.is_lost() }).await;

    assert!(was_lost.unwrap(), "two holders at once");
    let error = holder.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false }, "{error}");
}

/// Concurrent acquires share their `WAIT` for the replicas.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn many_locks_are_waited_for_together() {
    let pair = Pair::start();
    let client = pair.client(1);
    client.on("warm").run(|_| async {}).await.unwrap();
    run(&pair.primary, &["CONFIG", "RESETSTAT"]).await;
    let tasks: Vec<_> = (0..200)
        .map(|number| {
            let client = client.clone();
            tokio::spawn(async move {
                client.on(&format!("many {number}")).wait(ms(10_000)).run(|_| async {}).await
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    let mut connection = pair.primary.connection().await;
    let stats: String =
        redis::cmd("INFO").arg("commandstats").query_async(&mut connection).await.unwrap();
    let waits = stats.lines().find_map(|line| line.strip_prefix("cmdstat_wait:calls="));
    let waits: u32 = waits.unwrap().split(',').next().unwrap().parse().unwrap();
    assert!((1..120).contains(&waits), "{waits} WAITs for 200 locks");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn server_that_forbids_waiting_says_so_at_the_start() {
    let server = RedisServer::start();
    run(&server, &["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-wait"]).await;
    let url = format!("redis://app:secret@{}/", server.address());
    let error = LockClient::builder().url(url).min_replicas(1).connect().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend);
    let text = error.to_string();
    assert!(text.contains("min_replicas needs the command WAIT"), "{text}");
    assert!(!text.contains("secret"), "{text}");

    let renamed = RedisServer::with_arguments(&["--rename-command", "WAIT", ""]);
    let builder = LockClient::builder().url(renamed.url()).min_replicas(1);
    let error = builder.connect().await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("min_replicas needs the command WAIT"), "{text}");
}

#[tokio::test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn store_without_replicas_is_refused_immediately() {
    let builder = LockClient::builder().memory_store(MemoryStore::new()).min_replicas(1);
    assert_eq!(builder.build().unwrap_err().kind(), LockErrorKind::Config);
}

/// A cluster of three primaries with a replica each.
async fn cluster() -> Cluster {
    let plan = Plan { replicas: true, ..Plan::default() };
    spawn_blocking(move || Cluster::planned(plan)).await.unwrap()
}

fn client_of(url: String, min_replicas: u32) -> LockClient {
    let builder = LockClient::builder().url(url).response_timeout(ms(600));
    builder.min_replicas(min_replicas).build().unwrap()
}

/// The value of `key` on a replica.
async fn on_replica(replica: &RedisServer, key: &str) -> Option<String> {
    let mut connection = replica.connection().await;
    redis::cmd("READONLY").exec_async(&mut connection).await.unwrap();
    connection.get(key).await.unwrap()
}

/// Asserts that a lock that cannot reach its replicas fails, and leaves no key behind.
async fn is_not_to_be_had(client: &LockClient, key: &str, owner: impl Fn() -> Option<String>) {
    // Longer than the response timeout, however long connecting takes.
    for wait in [Duration::ZERO, ms(2_000)] {
        let start = Instant::now();
        let error = client.on(key).wait(wait).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
        assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
        eventually("nothing is left", SOON, async || owner().is_none()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lock_in_a_cluster_counts_once_the_replica_of_its_node_has_it() {
    let cluster = cluster().await;
    let client = client_of(cluster.url(), 1);
    let [held, late] = ["held", "late"].map(|prefix| cluster.key_at(0, prefix));
    let elsewhere = [1, 2].map(|node| cluster.key_at(node, "elsewhere"));
    let guard = client.on(&held).lease(RENEWED).fencing().acquire().await.unwrap();
    let there = on_replica(cluster.server(3), &held).await;
    assert_eq!(there.as_deref(), Some(guard.owner()));
    let others = elsewhere.each_ref().map(|key| client.on(key).lease(RENEWED).acquire());
    let [first, second] = others;
    let others = [first.await.unwrap(), second.await.unwrap()];
    // Wait through several renewals.
    tokio::time::sleep(PAST_ONE_LEASE).await;
    assert!(!guard.is_lost() && others.iter().all(|guard| !guard.is_lost()));

    cluster.server(3).pause();
    is_not_to_be_had(&client, &late, || cluster.get(&late)).await;
    // A held lock depends only on the replica of its own node.
    woken_within(LONG, guard.lost()).await.unwrap();
    drop(guard);
    assert!(others.iter().all(|guard| !guard.is_lost()));
    for guard in others {
        guard.release().await.unwrap();
    }
    client.on(&elsewhere[0]).run(|_| async {}).await.unwrap();

    cluster.server(3).resume();
    client.on(&late).wait(LONG).run(|_| async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lock_whose_slot_moves_is_waited_for_at_its_new_node() {
    let cluster = cluster().await;
    let client = client_of(cluster.url(), 1);
    let key = cluster.key_at(0, "moves");
    let guard = client.on(&key).lease(RENEWED).acquire().await.unwrap();
    let migration = cluster.begin_to_move(&key, 0, 1);
    migration.move_keys();
    // Wait through a renewal that the old node redirects.
    renews(&client, 1).await;
    assert!(!guard.is_lost());
    migration.finish();
    tokio::time::sleep(PAST_ONE_LEASE).await;
    assert!(!guard.is_lost());
    let there = on_replica(cluster.server(4), &key).await;
    assert_eq!(there.as_deref(), Some(guard.owner()));

    cluster.server(4).pause();
    woken_within(LONG, guard.lost()).await.unwrap();
    cluster.server(4).resume();
}

/// The elected replica lacks the latest writes, but has every lock granted under `min_replicas`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn failover_in_a_cluster_forgets_only_what_was_not_waited_for() {
    let cluster = cluster().await;
    let [plain, waits] = [0, 1].map(|replicas| client_of(cluster.url(), replicas));
    let [early, late, forgotten] =
        ["early", "late", "forgotten"].map(|prefix| cluster.key_at(0, prefix));
    let lease = ms(20_000);
    let kept = waits.on(&early).lease(lease).acquire().await.unwrap();
    let (primary, replica) = (cluster.server(0), cluster.server(3));
    // A frozen replica still gets data already sent to it. Cut its link so that it misses later
    // writes.
    replica.pause();
    cluster.cut_off_replicas(0);
    let unheard = plain.on(&forgotten).lease(lease).acquire().await.unwrap();
    let error = waits.on(&late).wait(ms(1_000)).lease(lease).acquire().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    primary.kill();
    replica.resume();
    eventually("the replica has taken over", LONG, async || cluster.is_primary(3)).await;

    assert_eq!(cluster.get(&early).as_deref(), Some(kept.owner()));
    assert_eq!(cluster.get(&late), None);
    assert_ne!(cluster.get(&forgotten).as_deref(), Some(unheard.owner()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn node_of_a_cluster_that_forbids_waiting_says_so_at_the_start() {
    let cluster = spawn_blocking(Cluster::start).await.unwrap();
    for server in cluster.primaries() {
        run(server, &["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-wait"])
            .await;
    }
    let url = cluster.url().replace("://", "://app:secret@");
    let error = LockClient::builder().url(url).min_replicas(1).connect().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Backend);
    let text = error.to_string();
    assert!(text.contains("min_replicas needs the command WAIT"), "{text}");
    assert!(!text.contains("secret"), "{text}");
}

/// Both replicas must have the lock, also after a failover.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lock_under_sentinels_counts_once_the_replicas_have_it() {
    let setup = spawn_blocking(SentinelSetup::start).await.unwrap();
    let client = client_of(setup.url(), 2);
    let [before, after] = ["before", "after"].map(unique_key);
    let guard = client.on(&before).acquire().await.unwrap();
    let master = setup.wait_for_master(None);
    let replicas = || setup.servers().iter().filter(|server| server.port() != master.port());
    for replica in replicas() {
        let there: Option<String> = replica.connection().await.get(&before).await.unwrap();
        assert_eq!(there.as_deref(), Some(guard.owner()));
    }
    guard.release().await.unwrap();

    let frozen = replicas().next().unwrap();
    frozen.pause();
    is_not_to_be_had(&client, &before, || setup.run_at(master, &["GET", &before])).await;
    frozen.resume();
    client.on(&before).wait(LONG).run(|_| async {}).await.unwrap();

    let former = setup.order_failover();
    setup.wait_for_master(Some(former));
    // This succeeds once the other servers replicate from the new master.
    client.on(&after).wait(LONG).run(|_| async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn replica_that_lags_slows_calls_down_and_costs_no_connection() {
    let primary = RedisServer::with_arguments(&["--repl-diskless-sync-delay", "0"]);
    let (link, front) = (Proxy::blind(primary.address()), Proxy::start(primary.address()));
    let port = link.address().port().to_string();
    let _replica = RedisServer::with_arguments(&["--replicaof", "127.0.0.1", &port]);
    let client = patient(front.url()).min_replicas(1).wait(LONG).connect().await.unwrap();
    client.on("warm").run(|_| async {}).await.unwrap();
    let connections = front.connections();
    link.delay_replies(ms(250));

    for _ in 0..5 {
        client.on("slow").wait(Duration::ZERO).run(|_| async {}).await.unwrap();
    }

    assert_eq!(front.connections(), connections);
}
