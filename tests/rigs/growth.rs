//! Measures whether the library's CPU time grows faster than its work.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin growth -- [N] [WORD]
//! ```
//!
//! It applies each load with `N` calls, 2000 by default, and then with ten times as many. A ratio of about
//! 10 means that a call costs the same in both. A ratio far above 10 means that calls search through each
//! other's state. `WORD` selects the loads whose name contains it. The rig starts Redis, and needs Linux.

use std::collections::HashMap;
use std::env;
use std::future::pending;
use std::time::Duration;

use distlock::settings::LockClientBuilder;
use distlock::store::{BoxError, LockStore};
use distlock::{LockClient, LockGuard, LockKey, LockRequest};
use futures_util::{FutureExt, StreamExt, stream};
use rustix::time::{ClockId, clock_gettime};
use testkit::{RedisServer, server_folder};
use tokio::sync::Mutex;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::{JoinSet, unconstrained, yield_now};
use tokio::time::{sleep, timeout};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    println!("{:<52}{:>8}{:>8}{:>8}", "CPU seconds", "N", "10 N", "ratio");
    compare("full semaphore beside 5 N other holds", full_semaphore).await;
    compare("calls on a quorum, cancelled newest first", cancelled_on_quorum).await;
    compare("releases while a quorum's node is down", releases_with_node_down).await;
    compare("dropped functions and new calls, on Redis", async |calls| {
        dropped_functions(&RedisServer::start().url(), calls).await
    })
    .await;
    compare("dropped functions and new calls, on files (N / 4)", async |calls| {
        // Each lock is an open file.
        dropped_functions(&format!("file://{}", server_folder().path().display()), calls / 4).await
    })
    .await;
    compare("dropped guards on a user's store", dropped_guards).await;
    compare("queue whose callers have one timeout", queue_with_one_timeout).await;
}

/// `load` makes a number of calls, and returns their CPU seconds.
async fn compare(name: &str, load: impl AsyncFn(u32) -> f64) {
    let calls = env::args().nth(1).map_or(2_000, |it| it.parse().expect("N is a number"));
    if env::args().nth(2).is_none_or(|word| name.contains(&word)) {
        let (few, many) = (load(calls).await, load(10 * calls).await);
        println!("{name:<52}{few:>8.2}{many:>8.2}{:>8.1}", many / few);
    }
}

async fn dropped_guards(calls: u32) -> f64 {
    // With the default `response_timeout`, whose timers run while the releases queue for the connection.
    let builder = LockClient::builder().store(async || Ok(SlowStore::default()));
    let locks = builder.wait(LONG).lease(LONG).connect().await.expect("it opens");
    let guards = hold(&locks, calls).await;
    let start = cpu_seconds();
    drop(guards);
    shut_down(&locks).await;
    cpu_seconds() - start
}

async fn full_semaphore(calls: u32) -> f64 {
    let server = RedisServer::start();
    let locks = connect(LockClient::builder().url(server.url())).await;
    let others = hold(&locks, 5 * calls).await;
    let start = cpu_seconds();
    let call = |_| locks.lock(LockKey::literal("full")).max_holders(8).run(|_| yield_now());
    let outcomes = stream::iter(0..calls).map(call).buffer_unordered(CONCURRENT);
    outcomes.for_each(|outcome| async { outcome.expect("the call gets a permit") }).await;
    let seconds = cpu_seconds() - start;
    release(others).await;
    shut_down(&locks).await;
    seconds
}

async fn cancelled_on_quorum(calls: u32) -> f64 {
    let servers = [(); 3].map(|()| RedisServer::start());
    let locks = connect(LockClient::builder().quorum(servers.iter().map(RedisServer::url))).await;
    release(hold(&locks, 100).await).await;
    let start = cpu_seconds();
    let mut calls: Vec<_> = (0..calls).map(|key| Box::pin(lock(&locks, key).acquire())).collect();
    // Nothing else runs on this thread meanwhile, so the requests still wait for their batches.
    assert!(calls.iter_mut().all(|call| unconstrained(call).now_or_never().is_none()));
    calls.into_iter().rev().for_each(drop);
    shut_down(&locks).await;
    cpu_seconds() - start
}

async fn releases_with_node_down(calls: u32) -> f64 {
    let servers = [(); 3].map(|()| RedisServer::start());
    let locks = connect(LockClient::builder().quorum(servers.iter().map(RedisServer::url))).await;
    let guards = hold(&locks, calls).await;
    servers[0].kill();
    let start = cpu_seconds();
    release(guards).await;
    let seconds = cpu_seconds() - start;
    shut_down(&locks).await;
    seconds
}

/// Drops a running function on each key. The keys stay locked for a while. Each then gets a try-lock: the
/// polling of calls that wait would hide the cost of the drops.
async fn dropped_functions(url: &str, calls: u32) -> f64 {
    let locks = connect(LockClient::builder().url(url)).await;
    // After a function of this length, the keys stay for the longest time: long enough for all new calls.
    lock(&locks, 0).run(|_| sleep(Duration::from_secs(5))).await.expect("the key is free");
    let (begins, mut begun) = unbounded_channel();
    let mut functions = JoinSet::new();
    for key in 0..calls {
        let begins = begins.clone();
        let call = lock(&locks, key).run(move |_| async move {
            begins.send(()).expect("the rig waits");
            pending::<()>().await;
        });
        functions.spawn(async { call.await.expect("the key is free") });
    }
    for _ in 0..calls {
        timeout(LONG, begun.recv()).await.expect("each function begins");
    }
    let start = cpu_seconds();
    functions.shutdown().await;
    let tries: JoinSet<_> = (0..calls).map(|key| lock(&locks, key).try_acquire()).collect();
    tries
        .join_all()
        .await
        .into_iter()
        .for_each(|outcome| drop(outcome.expect("the store answers")));
    let seconds = cpu_seconds() - start;
    shut_down(&locks).await;
    seconds
}

/// The callers arrive within six seconds, in which the key can serve 120 of them.
async fn queue_with_one_timeout(calls: u32) -> f64 {
    let server = RedisServer::start();
    let locks = connect(LockClient::builder().url(server.url())).await;
    let start = cpu_seconds();
    let caller = |number: u32| {
        let call = lock(&locks, 0).run(|_| sleep(Duration::from_millis(50)));
        async move {
            sleep(Duration::from_secs(6) * number / calls).await;
            if let Ok(outcome) = timeout(Duration::from_secs(2), call).await {
                outcome.expect("only the timeout ends a call");
            }
        }
    };
    (0..calls).map(caller).collect::<JoinSet<_>>().join_all().await;
    shut_down(&locks).await;
    cpu_seconds() - start
}

/// With these settings nothing times out, and no renewal adds to the work.
async fn connect(builder: LockClientBuilder) -> LockClient {
    let builder = builder.connect_timeout(LONG).response_timeout(LONG).wait(LONG).lease(LONG);
    builder.connect().await.expect("the store runs")
}

async fn shut_down(locks: &LockClient) {
    locks.shutdown(LONG).await.expect("all locks are released");
}

fn lock(locks: &LockClient, key: u32) -> LockRequest {
    locks.lock(LockKey::literal(format!("key:{key}")))
}

async fn hold(locks: &LockClient, keys: u32) -> Vec<LockGuard> {
    let calls = stream::iter(0..keys).map(|key| lock(locks, key).acquire());
    calls.buffer_unordered(CONCURRENT).map(|it| it.expect("the key is free")).collect().await
}

async fn release(guards: Vec<LockGuard>) {
    let releases = stream::iter(guards).map(LockGuard::release).buffer_unordered(CONCURRENT);
    releases.for_each(|outcome| async { outcome.expect("no lock is lost") }).await;
}

/// A store with one connection, on which a release takes a millisecond. It has the owner of each key.
#[derive(Default)]
struct SlowStore(Mutex<HashMap<String, String>>);

impl LockStore for SlowStore {
    async fn take(&self, key: &str, owner: &str, _: Duration) -> Result<bool, BoxError> {
        Ok(self.0.lock().await.entry(key.to_owned()).or_insert_with(|| owner.to_owned()) == owner)
    }

    async fn renew(&self, _: &str, _: &str, _: Duration) -> Result<bool, BoxError> {
        Ok(true)
    }

    async fn release(&self, key: &str, _: &str, _: Duration) -> Result<bool, BoxError> {
        let mut owners = self.0.lock().await;
        sleep(Duration::from_millis(1)).await;
        Ok(owners.remove(key).is_some())
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        Ok(self.0.lock().await.get(key).map(|owner| (owner.clone(), LONG)))
    }
}

/// The CPU time of all threads of this process.
fn cpu_seconds() -> f64 {
    let time = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    time.expect("a CPU time is positive").as_secs_f64()
}

const CONCURRENT: usize = 64;

const LONG: Duration = Duration::from_mins(30);
