//! The release of a dropped lock is sent before the drop returns, since the program may end next.
//!
//! A child process drops its locks and immediately freezes all its threads, so any work that it left
//! to another thread or task never runs. It freezes instead of exiting, because an exit resets the
//! connection. On a busy machine, Redis may then discard releases that were sent in time but that it
//! has not read yet.

use std::process::exit;

use distlock::LockClient;
use testkit::{Cluster, Orders, Process, RedisServer, eventually, patient, unique_key};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Barrier, Notify};

use crate::common::{LONG, LockText, SOON, WOKEN, ms, queued_at, unpolled};

/// How the child lets go of its locks.
const WAYS: &[&str] = &[
    "guards are dropped",
    "guards are dropped outside of the runtime",
    "a call is timed out",
    "guards of blocking calls are dropped",
];

/// The `main` of a child process. In a normal test run it returns at once.
#[test]
fn child() {
    let Some(orders) = Orders::given() else { return };
    let client = patient(orders.text("url")).lease(LONG).wait(LONG).build().unwrap();
    let keys: Vec<_> =
        (0..LOCKS).map(|number| format!("{}:{number}", orders.text("key"))).collect();
    // No worker threads, for two reasons. A worker could send a release that the drop should have sent,
    // which would hide that fault. And if the machine suspends a worker while it uses the connection,
    // the drop rightly leaves the release to that worker, which would fail the test.
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    match orders.text("way").as_str() {
        "guards are dropped" => runtime.block_on(async {
            drop(acquire(&client, &keys).await);
        }),
        "guards are dropped outside of the runtime" => {
            drop(runtime.block_on(acquire(&client, &keys)));
        }
        "a call is timed out" => time_out(&runtime, &client, &keys),
        "guards of blocking calls are dropped" => {
            let client = client.blocking();
            let lock = |key: &String| client.lock(crate::common::literal(key)).acquire().unwrap();
            let guards: Vec<_> = keys.iter().map(lock).collect();
            drop(guards);
        }
        way => panic!("no way to end: {way}"),
    }
    orders.freeze();
}

async fn acquire(client: &LockClient, keys: &[String]) -> Vec<distlock::LockGuard> {
    let mut guards = Vec::new();
    for key in keys {
        guards.push(client.on(key).acquire().await.unwrap());
    }
    guards
}

fn time_out(runtime: &Runtime, client: &LockClient, keys: &[String]) {
    runtime.block_on(async {
        let all_hold = Barrier::new(keys.len() + 1);
        let hold = |_| async {
            all_hold.wait().await;
            std::future::pending::<()>().await;
        };
        let calls = keys.iter().map(|key| client.on(key).run(hold));
        let mut calls = Box::pin(futures_util::future::try_join_all(calls));
        // However long connecting takes, the timeout must find locks to release.
        tokio::select! {
            _ = all_hold.wait() => {}
            ended = &mut calls => panic!("a call has ended: {ended:?}"),
        }
        assert!(tokio::time::timeout(ms(1), calls).await.is_err());
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_on_a_server_are_free_immediately() {
    let server = RedisServer::start();
    all_ways(&server.url(), &[&server]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_in_a_cluster_are_free_immediately() {
    let cluster = tokio::task::block_in_place(Cluster::start);
    all_ways(&cluster.url(), &cluster.primaries().iter().collect::<Vec<_>>()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_on_a_quorum_are_free_immediately() {
    let nodes: Vec<_> = (0..3).map(|_| RedisServer::start()).collect();
    let hosts: Vec<_> = nodes.iter().map(|node| node.address().to_string()).collect();
    all_ways(&format!("redlock://{}/", hosts.join(",")), &nodes.iter().collect::<Vec<_>>()).await;
}

/// The `main` of a child whose locked function is dropped on an order, as by Ctrl-C. In a normal test run it
/// returns at once.
#[test]
fn interrupted_child() {
    let Some(orders) = Orders::given() else { return };
    let client = patient(orders.text("url")).lease(LONG).wait(LONG).build().unwrap();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let is_interrupted = Notify::new();
        let work = client.on(&orders.text("key")).run(async |_| {
            orders.next_word();
            is_interrupted.notify_one();
            std::future::pending::<()>().await;
        });
        tokio::select! {
            () = is_interrupted.notified() => {}
            ended = work => panic!("the call has ended: {ended:?}"),
        }
    });
    orders.freeze();
}

/// The standby last saw a lease of a minute, and does not poll.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standby_runs_as_soon_as_the_key_of_an_interrupted_program_is_free() {
    let (server, key) = (RedisServer::start(), unique_key("standby"));
    let orders = [("url", server.url()), ("key", key.clone())];
    let mut child = Process::start("programs::program_end::interrupted_child", &orders);
    eventually("the child holds the key", LONG, async || server.run(&["EXISTS", &key])).await;
    let standby = unpolled(patient(server.url())).on(&key).wait(LONG).run(async |_| ());
    let standby = tokio::spawn(standby);
    queued_at(&server, &key, 1).await;

    child.tell("Ctrl-C");

    tokio::time::timeout(WOKEN, standby).await.unwrap().unwrap().unwrap();
}

/// The `main` of a child that builds a client, forks, and makes a blocking call in the fork. In a
/// normal test run it returns at once.
#[cfg(unix)]
#[test]
fn forking_child() {
    let Some(orders) = Orders::given() else { return };
    let client = patient(orders.text("url")).build().unwrap().blocking();
    let request = client.lock(crate::common::literal(&orders.text("key")));
    request.clone().acquire().unwrap().release().unwrap();
    let forked = match fork::fork().unwrap() {
        fork::Fork::Child => {
            let error = request.acquire().unwrap_err();
            exit(i32::from(!error.to_string().contains("forked")));
        }
        fork::Fork::Parent(forked) => forked,
    };
    let start = std::time::Instant::now();
    while start.elapsed() < SOON {
        if let Some(status) = fork::waitpid_nohang(forked).unwrap() {
            exit(i32::from(status != 0));
        }
        std::thread::sleep(ms(5));
    }
    let forked = rustix::process::Pid::from_raw(forked).unwrap();
    rustix::process::kill_process(forked, rustix::process::Signal::KILL).unwrap();
    exit(2);
}

/// The client's thread stays behind in the old process.
#[cfg(unix)]
#[test]
fn blocking_call_after_a_fork_fails_with_the_reason() {
    let server = RedisServer::start();
    let orders = [("url", server.url()), ("key", unique_key("fork"))];
    assert!(Process::start("programs::program_end::forking_child", &orders).wait(LONG));
}

async fn all_ways(url: &str, servers: &[&RedisServer]) {
    for way in WAYS {
        let key = unique_key("end");
        let orders = [("url", url.to_owned()), ("key", key.clone()), ("way", (*way).to_owned())];
        let child = Process::start("programs::program_end::child", &orders);
        tokio::task::block_in_place(|| child.wait_until_frozen());

        let what = format!("all locks are free when {way}");
        eventually(&what, SOON, async || servers.iter().all(|server| keys(server, &key) == 0))
            .await;
    }
}

fn keys(server: &RedisServer, key: &str) -> usize {
    server.run::<Vec<String>>(&["KEYS", &format!("{key}:*")]).len()
}

const LOCKS: usize = 12;
