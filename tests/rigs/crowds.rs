//! Measures what crowds on a shared or limited lock cost the server and the other callers.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin crowds
//! ```
//!
//! It starts Redis and PostgreSQL, takes half a minute, and needs Linux.

use std::time::{Duration, Instant};
use std::{env, fs};

use distlock::{LockClient, LockKey, LockRequest};
use futures_util::future::join_all;
use testkit::{Orders, PostgresServer, Process, RedisServer, eventually, patient};
use tokio::task::JoinSet;
use tokio::time::sleep;

#[tokio::main]
async fn main() {
    if let Some(orders) = Orders::given() {
        return wait_in_crowd(&orders.text("url")).await;
    }
    let (redis, postgres) = (RedisServer::start(), PostgresServer::start());
    let database = postgres.url("postgres");
    client(&database).await.migrate().await.expect("the database is ours");

    let seconds = holders_end_together(&redis).await;
    println!("5000 holders end together: {seconds:.3} s of Redis");
    let bodies = bodies_under_a_limit(&database).await;
    println!(
        "PostgreSQL, limit 25, bodies of 100 ms, 320 tasks in 8 clients, 10 s: {bodies} bodies of 2500"
    );
    for waiters in [1, 300] {
        let cores = idle_waiters(&database, waiters).await;
        println!("PostgreSQL, idle waiters of one process, {waiters}: {cores:.3} of a core");
    }
    let unused = waiters_freeze(&redis).await;
    println!("a process with 100 waiters freezes: the next one gets the lock after {unused:.2?}");
}

async fn client(url: &str) -> LockClient {
    patient(url).wait(LONG).connect().await.expect("the server runs")
}

fn limited(locks: &LockClient, limit: u32) -> LockRequest {
    locks.lock(LockKey::literal(format!("crowd:{limit}"))).max_holders(limit)
}

/// The server's CPU time, in seconds.
async fn holders_end_together(redis: &RedisServer) -> f64 {
    let cpu = || -> f64 {
        let info: String = redis.run(&["INFO", "cpu"]);
        let times = info.lines().filter_map(|line| {
            line.strip_prefix("used_cpu_sys:").or_else(|| line.strip_prefix("used_cpu_user:"))
        });
        times.map(|time| time.parse::<f64>().expect("a number")).sum()
    };
    let locks = client(&redis.url()).await;
    let guards = join_all((0..5_000).map(|_| limited(&locks, 10_000).acquire())).await;
    let before = cpu();
    let releases: JoinSet<_> =
        guards.into_iter().map(|guard| guard.expect("there is room").release()).collect();
    releases.join_all().await.into_iter().for_each(|released| released.expect("no loss"));
    cpu() - before
}

async fn bodies_under_a_limit(url: &str) -> usize {
    let clients = join_all((0..8).map(|_| client(url))).await;
    let until = Instant::now() + Duration::from_secs(10);
    let repeat = move |locks: LockClient| async move {
        let mut bodies = 0;
        while Instant::now() < until {
            let body = |_| async {
                sleep(Duration::from_millis(100)).await;
                Instant::now() < until
            };
            bodies += usize::from(limited(&locks, 25).run(body).await.expect("no loss"));
        }
        bodies
    };
    let tasks: JoinSet<_> = clients.into_iter().cycle().take(320).map(repeat).collect();
    tasks.join_all().await.into_iter().sum()
}

/// The share of a core that the server's sessions take.
async fn idle_waiters(url: &str, waiters: usize) -> f64 {
    let (holder, waiter) = (client(url).await, client(url).await);
    let _held = join_all([(); 2].map(|()| limited(&holder, 2).acquire())).await;
    let _waiting: JoinSet<_> = (0..waiters).map(|_| limited(&waiter, 2).acquire()).collect();
    sleep(Duration::from_secs(1)).await;
    let sessions = testkit::postgres_query(
        url,
        "SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'distlock%'",
    );
    let cpu_ns = || -> f64 {
        let time = |pid: &str| {
            let stat = fs::read_to_string(format!("/proc/{pid}/schedstat")).ok()?;
            stat.split(' ').next()?.parse::<f64>().ok()
        };
        sessions.iter().filter_map(|row| time(row.get(0)?)).sum()
    };
    let (before, start) = (cpu_ns(), Instant::now());
    sleep(Duration::from_secs(4)).await;
    (cpu_ns() - before) / start.elapsed().as_nanos() as f64
}

/// The time from the release until a living process has the lock.
async fn waiters_freeze(redis: &RedisServer) -> Duration {
    let (holder, next) = (client(&redis.url()).await, client(&redis.url()).await);
    let held = join_all([(); 3].map(|()| limited(&holder, 3).acquire())).await;
    let queued = async |processes| {
        let waiting = async || {
            let status = holder.inspect(LockKey::literal("crowd:3")).await;
            status.expect("the server runs").waiting_total()
        };
        eventually("they queue", LONG, async || waiting().await >= Some(processes)).await;
    };
    let program = env::current_exe().expect("our own binary");
    let crowd = Process::start_program(&program, &[("url", redis.url())]);
    queued(1).await;
    sleep(Duration::from_secs(1)).await;
    crowd.pause();
    let next = tokio::spawn(join_all([(); 3].map(|()| limited(&next, 3).acquire())));
    queued(2).await;

    let start = Instant::now();
    drop(held);
    let guards = next.await.expect("no panic");
    assert!(guards.iter().all(Result::is_ok), "{guards:?}");
    start.elapsed()
}

async fn wait_in_crowd(url: &str) {
    let locks = client(url).await;
    join_all((0..100).map(|_| limited(&locks, 3).acquire())).await;
}

const LONG: Duration = Duration::from_mins(2);
