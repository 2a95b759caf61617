//! A long run, after which everything must be as it was before: memory, tasks, threads, file
//! descriptors, and in Redis keys, channels and clients.
//!
//! First a million locks of a million different keys, each taken and released; then ten minutes in
//! which callers of two clients contend for a few keys. Two thirds of the calls give up at any moment.
//! The others are patient, and the run fails if one of them is not served within ten seconds.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin soak
//! cargo run --release -p distlock-rigs --bin soak -- 100000 1.5      # keys, minutes of contention
//! ```
//!
//! It starts `redis-server` from the PATH, and reads its own figures from `/proc`, so it needs Linux.
//! The output ends like
//!
//! ```text
//!                                  before         keys   contention
//!   memory, kB                       5620         5728         5748
//!   tasks of the runtime                3            3            3
//!   threads                             5            5            5
//!   file descriptors                   25           25           25
//!   keys in Redis                       0            0            0
//!   channels in Redis                   2            2            2
//!   clients of Redis                    5            5            5
//! ```
//!
//! and the exit code tells whether all patient calls were served, and all figures returned to their
//! starting levels.

use std::cell::RefCell;
use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{env, fs};

use distlock::{LockClient, LockError, lock_key};
use futures_util::{StreamExt, TryStreamExt, future, stream};
use testkit::RedisServer;
use tokio::runtime::Handle;

/// How much a run does.
#[derive(Clone, Copy, Debug)]
struct Size {
    /// Different keys to lock.
    keys: u64,
    /// How long callers contend.
    contention: Duration,
}

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let number = |index: usize, default: f64| match arguments.get(index) {
        Some(text) => text.replace('_', "").parse::<f64>(),
        None => Ok(default),
    };
    let (Ok(keys), Ok(minutes)) = (number(0, 1e6), number(1, 10.0)) else {
        eprintln!("soak [KEYS [MINUTES]]");
        return ExitCode::FAILURE;
    };
    let contention = Duration::from_secs_f64(minutes * 60.0);
    match soak(Size { keys: keys as u64, contention }).await {
        Ok(failures) if failures.is_empty() => ExitCode::SUCCESS,
        Ok(failures) => {
            failures.iter().for_each(|failure| println!("FAILED {failure}"));
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("soak: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the soak test, prints the figures, and returns those that stayed too high.
async fn soak(size: Size) -> std::result::Result<Vec<String>, Box<dyn Error>> {
    let server = RedisServer::start();
    let mut observer = server.connection().await;
    let build = || LockClient::builder().url(server.url()).lease(LEASE).build();
    let clients = [build()?, build()?];

    // Warm up connections, threads and the allocator.
    different_keys(&clients[0], "warm", size.keys / 10).await?;
    contend(&clients, size.contention / 10).await?;
    let before = Figures::read(&mut observer, None).await?;

    let start = Instant::now();
    different_keys(&clients[0], "soak", size.keys).await?;
    let took = start.elapsed().as_secs_f64();
    println!("{} locks of different keys in {took:.1} s", size.keys);
    let between = Figures::read(&mut observer, Some(&before)).await?;

    let Contention { done, gave_up, slowest } = contend(&clients, size.contention).await?;
    println!(
        "{done} locks under contention in {:.0} s, {gave_up} callers gave up on the way",
        size.contention.as_secs_f64()
    );
    println!("the slowest patient call took {slowest:.2?}, with a wait of {WAIT:?}");
    let after = Figures::read(&mut observer, Some(&before)).await?;

    println!("\n  {:<24} {:>12} {:>12} {:>12}", "", "before", "keys", "contention");
    let mut failures = Vec::new();
    for (((name, before), (_, between)), (_, after)) in
        before.rows().into_iter().zip(between.rows()).zip(after.rows())
    {
        println!("  {name:<24} {before:>12} {between:>12} {after:>12}");
        let slack = if name == MEMORY { MEMORY_SLACK_KB } else { 0 };
        if between.max(after) > before + slack {
            failures.push(format!("{name}: {before}, then {between}, at the end {after}"));
        }
    }
    for client in clients {
        client.shutdown(Duration::from_secs(1)).await?;
    }
    Ok(failures)
}

/// Takes and releases locks of `count` keys.
async fn different_keys(
    locks: &LockClient,
    name: &str,
    count: u64,
) -> std::result::Result<(), LockError> {
    stream::iter(0..count)
        .map(Ok)
        .try_for_each_concurrent(50, |number| async move {
            let guard = locks.lock(lock_key!("soak:<name>:<number>")).acquire().await?;
            guard.release().await
        })
        .await
}

#[derive(Default)]
struct Contention {
    done: u64,
    gave_up: u64,
    /// How long the slowest patient call took.
    slowest: Duration,
}

/// Callers of both clients want the same few keys; many of them give up, at any moment. Fails if a patient
/// call is not served.
async fn contend(clients: &[LockClient], time: Duration) -> Result<Contention> {
    let counts = &RefCell::new(Contention::default());
    let end = Instant::now() + time;
    let callers = clients.iter().cycle().take(CALLERS).map(|locks| async move {
        while Instant::now() < end {
            let key = fastrand::u64(..KEYS);
            let work = Duration::from_micros(fastrand::u64(..2000));
            let lock = locks.lock(lock_key!("soak:hot:<key>")).wait(WAIT);
            let call = lock.run(|_| tokio::time::sleep(work));
            let gives_up_after = match fastrand::u32(..3) {
                0 => None,
                1 => Some(Duration::from_micros(fastrand::u64(..2000))),
                _ => Some(Duration::from_millis(fastrand::u64(..100))),
            };
            let start = Instant::now();
            let outcome = tokio::time::timeout(gives_up_after.unwrap_or(2 * WAIT), call).await;
            let mut counts = counts.borrow_mut();
            match outcome {
                Ok(Ok(())) => counts.done += 1,
                Ok(Err(error)) => return Err(format!("a call was not served: {error}")),
                Err(_) if gives_up_after.is_some() => counts.gave_up += 1,
                Err(_) => return Err(format!("a call for soak:hot:{key} hangs beyond its wait")),
            }
            if gives_up_after.is_none() {
                counts.slowest = counts.slowest.max(start.elapsed());
            }
        }
        Ok(())
    });
    future::try_join_all(callers).await?;
    Ok(counts.take())
}

/// The resource counts that must return to their starting levels.
#[derive(Debug)]
struct Figures {
    memory_kb: u64,
    tasks: u64,
    threads: u64,
    descriptors: u64,
    keys: u64,
    channels: u64,
    clients: u64,
}

impl Figures {
    /// Reads the figures. If any is higher than `before`, waits briefly for background cleanup.
    async fn read(
        observer: &mut redis::aio::MultiplexedConnection,
        before: Option<&Self>,
    ) -> Result<Self> {
        let start = Instant::now();
        loop {
            let figures = Self::now(observer).await?;
            let settled = match before {
                Some(before) => {
                    figures.rows().iter().zip(before.rows()).all(|(now, was)| now.1 <= was.1)
                }
                None => figures.keys == 0 && start.elapsed() > LEASE,
            };
            if settled || start.elapsed() > 3 * LEASE {
                return Ok(figures);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn now(observer: &mut redis::aio::MultiplexedConnection) -> Result<Self> {
        let count = |folder: &str| Ok::<_, Box<dyn Error>>(fs::read_dir(folder)?.count() as u64);
        let status = fs::read_to_string("/proc/self/status")?;
        let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let memory = memory.and_then(|text| text.split_whitespace().next()?.parse().ok());
        let info: String = redis::cmd("INFO").arg("clients").query_async(observer).await?;
        let clients = info.lines().find_map(|line| line.strip_prefix("connected_clients:"));
        let channels: Vec<String> =
            redis::cmd("PUBSUB").arg("CHANNELS").query_async(observer).await?;
        Ok(Self {
            memory_kb: memory.ok_or("no VmRSS in /proc/self/status")?,
            tasks: Handle::current().metrics().num_alive_tasks() as u64,
            threads: count("/proc/self/task")?,
            descriptors: count("/proc/self/fd")?,
            keys: redis::cmd("DBSIZE").query_async(observer).await?,
            channels: channels.len() as u64,
            clients: clients.ok_or("no connected_clients in INFO")?.parse()?,
        })
    }

    fn rows(&self) -> [(&'static str, u64); 7] {
        [
            (MEMORY, self.memory_kb),
            ("tasks of the runtime", self.tasks),
            ("threads", self.threads),
            ("file descriptors", self.descriptors),
            ("keys in Redis", self.keys),
            ("channels in Redis", self.channels),
            ("clients of Redis", self.clients),
        ]
    }
}

const CALLERS: usize = 64;
const KEYS: u64 = 4;
const LEASE: Duration = Duration::from_secs(1);
/// Each caller that gives up while it holds a key keeps that key for a moment, and a patient call may wait
/// behind several of them.
const WAIT: Duration = Duration::from_secs(10);
const MEMORY: &str = "memory, kB";
/// The extra memory that the allocator may keep: 8 bytes for each of a million keys.
const MEMORY_SLACK_KB: u64 = 8_000;
