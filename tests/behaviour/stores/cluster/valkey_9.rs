//! A fault of Valkey 9.0.3 and 9.1.0 in cluster mode: once a script has passed keys of several slots to one
//! command, the node refuses every command of every script until it restarts.

use distlock::settings::LockOptions;
use distlock::{LockClient, LockGuard};
use futures_util::future::try_join_all;
use testkit::{Cluster, Data, Plan, RedisServer, eventually, patient};

use crate::common::{LONG, LockText, RENEWED, SOON, calls_wait, literal, ms};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Valkey 9: .ci/run servers"]
async fn locks_in_a_cluster_do_not_trigger_the_fault() {
    let cluster = Cluster::start();

    for keys in [ACROSS_SLOTS, IN_ONE_SLOT] {
        use_every_kind(&cluster.url(), keys).await;
    }

    assert_fault_was_not_triggered(cluster.primaries());
}

/// With a `redis://` URL, the `LockClient` does not know at first that keys have slots.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Valkey 9: .ci/run servers"]
async fn locks_on_the_only_shard_do_not_trigger_the_fault() {
    let nodes = Cluster::one_shard();
    let url = nodes[0].url();

    for url in [format!("{url}?early_confirm=true"), url] {
        use_every_kind(&url, ACROSS_SLOTS).await;
    }

    assert_fault_was_not_triggered(&nodes[..1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Valkey 9: .ci/run servers"]
async fn locks_in_redissons_format_do_not_trigger_the_fault() {
    let cluster = Cluster::start();
    // This format refuses braces that form no hash tag.
    let keys = ["a", "b", "{a}b", "x{b}y{c}", "{{a}}", "}{a}"];

    for options in [LockOptions::new(), LockOptions::new().fencing()] {
        hold_and_hand_over(&format!("redisson+{}", cluster.url()), &keys, options).await;
    }

    assert_fault_was_not_triggered(cluster.primaries());
}

/// The symptom and the remedy that `redis.md` describes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Valkey 9: .ci/run servers"]
async fn failover_and_restart_end_the_fault_and_keep_locks_and_data() {
    let cluster = Cluster::planned(Plan { replicas: true, ..Plan::default() });
    let [key, data] = ["lock", "data"].map(|prefix| cluster.key_at(0, prefix));
    cluster.run::<()>(&["SET", &data, "another application's"]);
    let locks = patient(cluster.url()).lease(LONG).wait(LONG).strict().connect().await.unwrap();
    locks.on(&key).run(async |_| ()).await.unwrap();

    trigger_fault(cluster.server(0));
    let guard = locks.on(&key).acquire().await.unwrap();
    let error = guard.extend(LONG).await.unwrap_err().to_string();
    assert!(error.contains("non local key") || error.contains("the same slot"), "{error}");

    cluster.depose(0);
    cluster.wait_for_replica(0);
    eventually("the lock is renewed", LONG / 2, async || guard.extend(LONG).await.is_ok()).await;
    assert!(!runs_scripts(cluster.server(0)), "the former primary needs no restart");
    cluster.server(0).restart(Data::Kept);
    cluster.wait_for_replica(0);

    assert!(runs_scripts(cluster.server(0)));
    guard.release().await.unwrap();
    assert_eq!(cluster.get(&key), None);
    assert_eq!(cluster.get(&data).as_deref(), Some("another application's"));
}

/// Also triggers the fault afterwards, to prove that these nodes would have shown it.
fn assert_fault_was_not_triggered(nodes: &[RedisServer]) {
    for node in nodes {
        assert!(runs_scripts(node), "a script has passed keys of several slots to one command");
        trigger_fault(node);
        assert!(!runs_scripts(node), "this server lacks the fault, so the test proves nothing");
    }
}

fn trigger_fault(node: &RedisServer) {
    node.try_run::<()>(&["EVAL", "return redis.call('DEL', 'a', 'b')", "0"]).unwrap_err();
}

fn runs_scripts(node: &RedisServer) -> bool {
    node.try_run::<()>(&["EVAL", "return redis.call('PING')", "0"]).is_ok()
}

async fn use_every_kind(url: &str, keys: &[&str]) {
    let exclusive = LockOptions::new;
    let kinds = [
        exclusive(),
        exclusive().fencing(),
        exclusive().shared(),
        exclusive().max_holders(2),
        // Long enough that the release must shorten the lease, instead of deleting the key.
        exclusive().min_hold(RENEWED),
    ];
    for options in kinds {
        hold_and_hand_over(url, keys, options).await;
    }

    let locks = client(url).await;
    let all = locks.lock_all(keys.iter().map(|key| literal(key)));
    all.run(async |_| ()).await.unwrap();
    for guard in acquire(&locks, keys, &exclusive()).await {
        let detached = guard.detach(LONG).await.unwrap();
        locks.attach(&detached).await.unwrap().release().await.unwrap();
    }
    for options in [exclusive(), exclusive().shared()] {
        let _guards = acquire(&locks, keys, &options).await;
        let mut pages = locks.locks("");
        while pages.next().await.unwrap().is_some() {}
        let freed = try_join_all(keys.iter().map(|key| locks.force_unlock(literal(key))));
        assert!(freed.await.unwrap().iter().all(|outcome| outcome.was_held()));
    }
}

/// Acquires, renews and releases all `keys` concurrently, so that the requests are batched. The first
/// releases find nobody waiting. Later ones hand the locks to waiting writers, and those hand them back.
async fn hold_and_hand_over(url: &str, keys: &[&str], options: LockOptions) {
    let (ours, theirs) = (client(url).await, client(url).await);
    let guards = acquire(&ours, keys, &options).await;
    release(guards).await;

    let guards = acquire(&ours, keys, &options).await;
    wait_for_renewals(&guards).await;
    let guards = hand_over(guards, &theirs, keys, &LockOptions::new()).await;
    release(hand_over(guards, &ours, keys, &options).await).await;
}

async fn hand_over(
    guards: Vec<LockGuard>,
    to: &LockClient,
    keys: &[&str],
    options: &LockOptions,
) -> Vec<LockGuard> {
    let release_once_they_wait = async {
        for key in keys {
            calls_wait(to, key, 1).await;
            assert!(!to.inspect(literal(key)).await.unwrap().holders().is_empty(), "{key}");
        }
        release(guards).await;
    };
    tokio::join!(acquire(to, keys, options), release_once_they_wait).0
}

async fn wait_for_renewals(guards: &[LockGuard]) {
    let deadline = |guard: &LockGuard| std::time::Instant::now() + guard.remaining();
    let first: Vec<_> = guards.iter().map(deadline).collect();
    eventually("all locks are renewed", SOON, async || {
        guards.iter().zip(&first).all(|(guard, first)| {
            guard.check().unwrap();
            deadline(guard) > *first + ms(100)
        })
    })
    .await;
}

async fn client(url: &str) -> LockClient {
    patient(url).lease(RENEWED).wait(LONG).strict().connect().await.unwrap()
}

async fn acquire(locks: &LockClient, keys: &[&str], options: &LockOptions) -> Vec<LockGuard> {
    let calls = keys.iter().map(|key| locks.on(key).options(options.clone()).wait(LONG).acquire());
    try_join_all(calls).await.unwrap()
}

async fn release(guards: Vec<LockGuard>) {
    try_join_all(guards.into_iter().map(LockGuard::release)).await.unwrap();
}

/// Keys with every form of braces. A batch of them passes its keys to a script without declaring them.
const ACROSS_SLOTS: &[&str] = &[
    "a", "b", "{a}b", "x{b}y{c}", "{{a}}", "a}b", "a{b", "}{", "{}", "{}x", "{}{x}", "}{a}", "{",
    "}", "é}🔒",
];

/// A batch of these keys declares them, and its script passes them all to one command.
const IN_ONE_SLOT: &[&str] = &["a", "{a}", "{a}b", "}{a}", "{a}{b}", "{a}}", "x{a}{}"];
