//! A quorum of real servers, some of them refused, frozen, or restarted without data.
//!
//! `on_every_store!` tests the common guarantees on an in-memory quorum. Seeded mixes of late and
//! lost requests are in the library's unit tests.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use distlock::settings::LockClientBuilder;
use distlock::testing::MemoryStore;
use distlock::{HeldLock, LockClient, LockErrorKind};
use futures_util::future::join_all;
use redis::AsyncCommands;
use testkit::scripts::{RENEW, call_of};
use testkit::{Data, Gate, Proxy, RedisServer, eventually, unique_key};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::common::{Inside, LONG, LockText, RENEWED, SLACK, SOON, WOKEN, ms, unpolled};

/// The timeout for one node: a quarter of the client's response timeout.
const NODE_TIMEOUT: Duration = ms(250);

struct Nodes(Vec<RedisServer>);

impl Nodes {
    fn start(count: usize) -> Self {
        Self((0..count).map(|_| RedisServer::start()).collect())
    }

    fn durable(count: usize) -> Self {
        Self((0..count).map(|_| RedisServer::durable()).collect())
    }

    fn url(&self) -> String {
        let hosts: Vec<_> = self.0.iter().map(|node| node.address().to_string()).collect();
        format!("redlock://{}/", hosts.join(","))
    }

    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(self.url()).response_timeout(4 * NODE_TIMEOUT)
    }

    fn client(&self) -> LockClient {
        self.builder().build().unwrap()
    }

    /// Waits until nothing is left of any lock on any node.
    async fn are_empty(&self, within: Duration) {
        for node in &self.0 {
            let mut connection = node.connection().await;
            eventually("nothing is left on any node", within, async || {
                let keys: Vec<String> = connection.keys("*").await.unwrap();
                keys.iter().all(|key| key == "distlock:fence")
            })
            .await;
        }
    }

    /// Waits until `owner` has `key` on every node.
    async fn all_have(&self, key: &str, owner: &str, within: Duration) {
        for node in &self.0 {
            let mut connection = node.connection().await;
            eventually("every node has the owner", within, async || {
                let value: Option<String> = connection.get(key).await.unwrap();
                value.is_some_and(|value| value.starts_with(owner))
            })
            .await;
        }
    }
}

/// One node refuses connections, later it is frozen: neither acquire nor release waits for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_is_refused_or_frozen_delays_nobody() {
    let nodes = Nodes::start(3);
    // With a node's timeout at `LONG`, a single wait for that node stops all progress.
    let client = nodes.builder().response_timeout(4 * LONG).connect_timeout(4 * LONG);
    let client = client.lease(10 * LONG).wait(LONG).build().unwrap();
    for fault in ["refused", "frozen"] {
        eventually("the node takes part", LONG, async || {
            let guard = client.on("warm").acquire().await.unwrap();
            let takes_part = nodes.0[1].run(&["EXISTS", "warm"]);
            guard.release().await.unwrap();
            takes_part
        })
        .await;
        match fault {
            "refused" => nodes.0[1].kill(),
            _ => nodes.0[1].pause(),
        }
        for round in 0..100 {
            let key = format!("{fault} {round}");
            let pair = async { client.on(&key).acquire().await?.release().await };
            let ended = tokio::time::timeout(LONG / 2, pair).await;
            ended.unwrap_or_else(|_| panic!("{key} waits for the node")).unwrap();
        }
        match fault {
            "refused" => nodes.0[1].restart(Data::Lost),
            _ => nodes.0[1].resume(),
        }
    }
    nodes.are_empty(SOON).await;
}

/// On a quorum, a renewal that arrives after its function was dropped gives the key a whole lease again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_renewal_does_not_keep_the_key_of_a_dropped_function_for_a_lease() {
    let nodes = Nodes::start(3);
    let proxies: Vec<_> = nodes.0.iter().map(|node| Proxy::start(node.address())).collect();
    let hosts: Vec<_> = proxies.iter().map(|proxy| proxy.address().to_string()).collect();
    let client = nodes.builder().url(format!("redlock://{}/", hosts.join(",")));
    let client = client.response_timeout(LONG).lease(LONG).__renew_often().build().unwrap();
    let hold_next_renewal = |proxy: &Proxy| proxy.hold_next_request(&call_of(RENEW));
    let (has_begun, begun) = oneshot::channel();
    let mut call = Box::pin(client.on("stock").wait(LONG).run(async |_| {
        has_begun.send(()).unwrap();
        std::future::pending::<()>().await;
    }));
    let late_renewals = async {
        begun.await.unwrap();
        let gates: Vec<_> = proxies.iter().map(hold_next_renewal).collect();
        join_all(gates.iter().map(Gate::reached)).await;
        gates
    };
    let gates = tokio::select! {
        gates = late_renewals => gates,
        ended = &mut call => panic!("the call has ended: {ended:?}"),
    };

    drop(call);
    let is_short = |node: &RedisServer| node.run::<i64>(&["PTTL", "stock"]) < 5_000;
    eventually("the key is left to expire", SOON, async || nodes.0.iter().all(is_short)).await;
    gates.iter().for_each(Gate::open);

    nodes.client().on("stock").wait(WOKEN).run(async |_| ()).await.unwrap();
}

/// A renewal writes the owner again on a node that lost it, so the hold outlasts one such node after the
/// other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_nodes_that_restart_without_data() {
    let nodes = Nodes::start(3);
    let client = nodes.client();
    let guard = client.on("restarts").lease(RENEWED).acquire().await.unwrap();
    // A majority is enough for the grant. The last node may get it a moment later.
    nodes.all_have("restarts", guard.owner(), SOON).await;
    for node in &nodes.0 {
        node.restart(Data::Lost);
        nodes.all_have("restarts", guard.owner(), SOON).await;
    }
    assert!(!guard.is_lost());
    // A single try has no second chance if the nodes are slow.
    let other = nodes.builder().connect_timeout(LONG).response_timeout(LONG).build().unwrap();
    assert!(other.on("restarts").try_acquire().await.unwrap().is_none());
    guard.release().await.unwrap();
    nodes.are_empty(SOON).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn majority_that_is_down_is_an_error_within_the_wait() {
    let nodes = Nodes::start(3);
    let (client, inside) = (nodes.client(), Inside::default());
    let call = || client.on("majority").wait(ms(700)).run(|_| async { drop(inside.enter()) });
    client.on("majority").wait(LONG).run(|_| async { drop(inside.enter()) }).await.unwrap();
    // A call returns at a majority. A node that is still connecting or replying would count as slow.
    let is_on_all_nodes = async || {
        let mut is_on_all = true;
        for node in &nodes.0 {
            let keys: Vec<String> = node.connection().await.keys("*warm-up*").await.unwrap();
            is_on_all &= !keys.is_empty();
        }
        is_on_all
    };
    eventually("all nodes take part", SOON, async || {
        client.on("warm-up").wait(LONG).run(|_| is_on_all_nodes()).await.unwrap()
    })
    .await;
    nodes.are_empty(SOON).await;
    nodes.0[0].kill();
    nodes.0[1].pause();
    for _ in 0..2 {
        let start = Instant::now();
        let error = call().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
        assert!(start.elapsed() < ms(700) + SLACK, "{:?}", start.elapsed());
    }
    assert_eq!(inside.total(), 1);

    nodes.0[1].resume();
    eventually("the quorum works again", SOON, async || call().await.is_ok()).await;
    nodes.0[0].restart(Data::Lost);
    nodes.are_empty(ms(12_000)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_is_lost_in_time_when_a_majority_falls_silent() {
    let nodes = Nodes::start(3);
    let client = nodes.client();
    let lease = RENEWED;
    let start = Instant::now();
    let call = client.on("silent").lease(lease).run(|_| async {
        nodes.0[..2].iter().for_each(RedisServer::pause);
        tokio::time::sleep(ms(30_000)).await;
    });
    let error = call.await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false }, "{error}");
    // A renewal may have come in just before.
    assert!(start.elapsed() < 2 * lease + SLACK, "{:?}", start.elapsed());
    nodes.0[..2].iter().for_each(RedisServer::resume);
    nodes.are_empty(SOON).await;
}

/// Only a notification can wake the waiter in time: the lease's end and the next poll are far off.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_of_other_clients_are_notified_of_a_release() {
    let nodes = Nodes::start(3);
    let (holder, waiter) = (nodes.client(), unpolled(nodes.builder()));
    // Kill the first node, so that the notification must come from another.
    nodes.0[0].kill();
    let held = holder.on("told").lease(ms(60_000)).acquire().await.unwrap();
    let waiting = tokio::spawn(async move {
        let guard = waiter.on("told").wait(ms(60_000)).acquire().await.unwrap();
        (Instant::now(), guard)
    });
    let queue = "distlock:{told}:queue";
    for node in &nodes.0[1..] {
        let mut connection = node.connection().await;
        eventually("it waits on each node", SOON, async || {
            connection.zcard::<_, usize>(queue).await.unwrap() == 1
        })
        .await;
    }
    let start = Instant::now();
    held.release().await.unwrap();
    let (got_at, guard) = waiting.await.unwrap();
    assert!(got_at - start < WOKEN, "{:?}", got_at - start);
    guard.release().await.unwrap();
    nodes.0[0].restart(Data::Lost);
    nodes.are_empty(SOON).await;
}

/// The tokens of a key grow, whichever nodes form the majority.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_grow_from_majority_to_majority() {
    let nodes = Nodes::durable(3);
    let client = nodes.client();
    // Set one node's counter far ahead of its clock, and so of the other nodes.
    let ahead = 8_000_000_000_000_000_u64;
    let id = format!("{}-{}", ahead / 2048, ahead % 2048);
    redis::cmd("XADD")
        .arg(&["distlock:fence", "MAXLEN", "0", id.as_str(), "", ""])
        .exec_async(&mut nodes.0[0].connection().await)
        .await
        .unwrap();
    let mut last = ahead;
    for down in [2, 0, 1] {
        nodes.0[down].kill();
        let token = client
            .on("fenced")
            .fencing()
            .run(|held| async move { held.fencing_token().await })
            .await
            .unwrap()
            .unwrap();
        assert!(token.get() > last, "{token} after {last}");
        last = token.get();
        nodes.0[down].restart(Data::Kept);
        // Wait until the client uses the restarted node before killing the next.
        eventually("all nodes are used", SOON, async || {
            let key = unique_key("probe");
            let _guard = client.on(&key).acquire().await.unwrap();
            nodes.0[down].connection().await.exists::<_, bool>(&key).await.unwrap()
        })
        .await;
    }
}

/// Each of five nodes is frozen once and killed once, two at a time, and bodies go on without meeting.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn critical_sections_never_overlap_while_nodes_come_and_go() {
    let nodes = Nodes::durable(5);
    let holds = Arc::new(Mutex::new(Vec::<HeldLock>::new()));
    let (stop, stopping) = watch::channel(());
    let mut workers = JoinSet::new();
    for _ in 0..3 {
        let (client, holds, stopping) = (nodes.client(), Arc::clone(&holds), stopping.clone());
        workers.spawn(async move {
            let holds = &holds;
            while stopping.has_changed().is_ok() {
                let request = client.on("nemesis").lease(ms(900)).wait(ms(3_000));
                let call = request.run(|held| async move {
                    // After a stall, a body whose lease has ended may be dropped only after the next
                    // has begun. So the question is whether two believe in their locks.
                    let before = {
                        let mut holds = holds.lock().unwrap();
                        let before = holds.last().cloned();
                        holds.push(held.clone());
                        before
                    };
                    let is_alone = before.is_none_or(|before| before.is_lost());
                    assert!(is_alone || held.is_lost(), "two holders");
                    tokio::time::sleep(ms(5)).await;
                });
                // Two nodes are down or returning at all times. They may be the ones that have the lock, or
                // that would decide a split vote.
                if let Err(error) = call.await {
                    let is_lost = matches!(error.kind(), LockErrorKind::Lost { .. });
                    assert!(is_lost || error.is_retryable(), "{error}");
                }
            }
        });
    }
    let bodies = || holds.lock().unwrap().len();
    for first in 0..5 {
        let (frozen, killed) = (&nodes.0[first], &nodes.0[(first + 2) % 5]);
        frozen.pause();
        killed.kill();
        let before = bodies();
        // Long enough for requests to the frozen node to be given up.
        tokio::time::sleep(2 * NODE_TIMEOUT).await;
        eventually("bodies run on three nodes", LONG, async || bodies() >= before + 5).await;
        killed.restart(Data::Kept);
        frozen.resume();
        let before = bodies();
        eventually("bodies run while two return", LONG, async || bodies() >= before + 5).await;
    }
    drop(stop);
    workers.join_all().await;
    // A frozen node may create a queue entry late, and the entry lasts 15 seconds.
    nodes.are_empty(LONG).await;
}

#[tokio::test]
async fn invalid_quorum_is_refused_by_the_builder() {
    let config = |builder: LockClientBuilder| {
        let error = builder.build().unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
        error.to_string()
    };
    let store = MemoryStore::new();
    let builder = LockClient::builder;
    assert!(config(builder().url("redlock://a,b/")).contains("3 to 15"));
    assert!(config(builder().url("redlock://")).contains("redlock://h1,h2,h3"));
    assert!(config(builder().url("redlock://a,b,a/")).contains("node 3"));
    assert!(config(builder().url("redlock://:secret@a,b,/x")).contains("redis://"));
    assert!(!config(builder().url("redlock://:secret@a,b,/x")).contains("secret"));
    let twice = [store.clone(), MemoryStore::new(), store];
    assert!(config(builder().quorum(twice)).contains("node 3"));
    assert!(
        config(builder().quorum(["redis://a", "redis://b", "redlock://c,d,e"])).contains("itself")
    );
}

/// One restart would empty several nodes.
#[test]
fn nodes_on_one_redis_server_are_refused() {
    let refusal = |builder: LockClientBuilder| builder.build().unwrap_err().to_string();
    let of_urls = |urls: [&str; 3]| LockClient::builder().quorum(urls);
    let databases = ["redis://:secret@a/0", "redis://:secret@a/1", "redis://:secret@a/2"];
    let clients = databases.map(|url| redis::Client::open(url).unwrap());
    for (builder, one, other) in [
        (of_urls(databases), 2, 1),
        (LockClient::builder().quorum(clients), 2, 1),
        (of_urls(["redis://a/", "redis://b/", "valkey://A:6379/1"]), 3, 1),
        (LockClient::builder().url("redlock://a,b,B/"), 3, 2),
    ] {
        let text = refusal(builder);
        let cause = format!("node {one} of the quorum is on the same Redis server as node {other}");
        assert!(text.contains(&cause) && !text.contains("secret"), "{text}");
    }

    of_urls(["redis://a/", "redis://a:6380/", "redis://b/"]).build().unwrap();
    // The same sentinels may watch several independent services.
    let services = ["x", "y", "z"].map(|service| format!("redis-sentinel://s1,s2/{service}"));
    LockClient::builder().quorum(services).build().unwrap();
}

/// A quorum can mix nodes given as a URL, a `redis::Client` and a `MemoryStore`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_may_be_of_several_kinds() {
    let servers = [RedisServer::start(), RedisServer::start()];
    let memory = MemoryStore::new();
    let client = redis::Client::open(servers[1].url()).unwrap();
    let builder = LockClient::builder().quorum([
        distlock::settings::QuorumNode::from(servers[0].url()),
        distlock::settings::QuorumNode::from(client),
        distlock::settings::QuorumNode::from(memory.clone()),
    ]);
    let locks = builder.build().unwrap();
    let guard = locks.on("mixed").acquire().await.unwrap();
    assert!(memory.get("mixed").is_some_and(|value| value.starts_with(guard.owner())));
    servers[0].kill();
    guard.release().await.unwrap();
    eventually("it is gone", SOON, async || memory.get("mixed").is_none()).await;
}
