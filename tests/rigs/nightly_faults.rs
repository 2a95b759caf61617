//! A job that runs once at each tick, whatever happens to the processes that could run it.
//!
//! Three processes try to run the job at each tick. One has a fast clock, another a slow clock, and
//! one starts late. At the third tick the process that runs the job is killed, and around the
//! fourth the store is unreachable for two seconds. For comparison, they also call a job that only
//! tries once. That job runs again whenever a process arrives after it has finished, and does not
//! run while the store is unreachable.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin nightly_faults
//! ```
//!
//! It starts a `redis-server` from the PATH, and takes a quarter of a minute. The output says which processes ran the
//! jobs at each tick:
//!
//! ```text
//! tick  min_hold    a single try
//! 1     2           2, 1
//! 2     2           2, 1, 3
//! 3     2           2               process 2 is killed at work
//! 4     1           nobody          the store is away for 2s
//! 5     1           1, 3
//!
//! min_hold: one run at each tick
//! ```
//!
//! and the exit code is 0 only if the last line holds.

use std::error::Error;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, thread};

use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use tempfile::TempDir;
use testkit::{Orders, Process, Proxy, RedisServer};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// `min_hold` is half a tick: longer than the clock skew, and over before the next tick. The lease
/// also ends before the next tick, because a killed process keeps the key for that long.
#[distributed_lock(
    key = "jobs:nightly",
    min_hold = "1500ms",
    retry_errors = "1s",
    lease = "1s",
    fallback_with = skip,
)]
async fn nightly(runs: &Runs, tick: u32) -> Result<()> {
    runs.note("nightly", tick)?;
    tokio::time::sleep(WORK).await;
    Ok(())
}

#[distributed_lock(key = "jobs:tried-once", wait = "0s", lease = "1s", fallback_with = skip)]
async fn tried_once(runs: &Runs, tick: u32) -> Result<()> {
    runs.note("tried-once", tick)?;
    tokio::time::sleep(WORK).await;
    Ok(())
}

/// Another process runs the job, or has run it: that is not an error.
fn skip(error: LockError) -> Result<()> {
    if error.kind() == LockErrorKind::Timeout { Ok(()) } else { Err(error.into()) }
}

fn main() -> ExitCode {
    // The child processes run this same program, started with `Orders`.
    let outcome = match Orders::given() {
        Some(orders) => ask_at_each_tick(&orders).map(|()| true),
        None => tell_the_story(),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("nightly_faults: {error}");
            ExitCode::FAILURE
        }
    }
}

fn tell_the_story() -> Result<bool> {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let folder = TempDir::with_prefix("nightly-")?;
    let runs = Runs { file: folder.path().join("runs"), process: 0 };
    let first_tick = now() + TICK;
    let at_tick = |tick: u32| first_tick + TICK * (tick - 1);
    let program = env::current_exe()?;
    let start = |process: u32| {
        let orders = [
            ("url", proxy.url()),
            ("runs", runs.file.display().to_string()),
            ("process", process.to_string()),
            ("first_tick", first_tick.as_millis().to_string()),
        ];
        Process::start_program(&program, &orders)
    };

    let mut processes = vec![start(1), start(2)];
    sleep_until(at_tick(1) + TICK / 2);
    processes.push(start(3));

    let victim = loop {
        if let Some(run) = runs.of("nightly", KILLED_AT)?.first() {
            break *run;
        }
        if now() > at_tick(KILLED_AT + 1) {
            return Err("nobody ran the job that was to be killed".into());
        }
        thread::sleep(Duration::from_millis(5));
    };
    processes[victim as usize - 1].kill();

    sleep_until(at_tick(AWAY_AT) - AWAY * 3 / 4);
    proxy.refuse();
    proxy.cut();
    thread::sleep(AWAY);
    proxy.heal();

    sleep_until(at_tick(TICKS) + TICK / 2);
    report(&runs, victim)
}

/// Prints who ran the jobs at each tick. Returns whether the `min_hold` job always ran once.
fn report(runs: &Runs, victim: u32) -> Result<bool> {
    println!("tick  min_hold    a single try");
    let mut is_right = true;
    for tick in 1..=TICKS {
        let [nightly, tried_once] = ["nightly", "tried-once"].map(|job| runs.of(job, tick));
        let (nightly, tried_once) = (nightly?, tried_once?);
        is_right &= nightly.len() == 1;
        let event = match tick {
            KILLED_AT => format!("process {victim} is killed at work"),
            AWAY_AT => format!("the store is away for {AWAY:?}"),
            _ => String::new(),
        };
        let line = format!("{tick:<6}{:<12}{:<16}{event}", list(&nightly), list(&tried_once));
        println!("{}", line.trim_end());
    }
    println!();
    println!("{}", if is_right { "min_hold: one run at each tick" } else { "min_hold: FAILED" });
    Ok(is_right)
}

fn list(processes: &[u32]) -> String {
    if processes.is_empty() {
        return "nobody".to_owned();
    }
    processes.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}

/// The main loop of a child process.
#[tokio::main(flavor = "current_thread")]
async fn ask_at_each_tick(orders: &Orders) -> Result<()> {
    let process = u32::try_from(orders.number("process"))?;
    let runs = Runs { file: orders.text("runs").into(), process };
    LockClient::connect(&orders.text("url")).await?.install_default()?;
    let first_tick = Duration::from_millis(orders.number("first_tick"));
    for tick in 1..=TICKS {
        // A fast clock makes the tick come early.
        let at = first_tick + TICK * (tick - 1);
        let at = match process {
            1 => at,
            2 => at - FAST,
            _ => at + SLOW,
        };
        // A process that started late has missed a tick.
        let Some(left) = at.checked_sub(now()) else { continue };
        tokio::time::sleep(left).await;
        let (nightly, tried_once) = tokio::join!(nightly(&runs, tick), tried_once(&runs, tick));
        nightly?;
        // The single try fails while the store is unreachable.
        drop(tried_once);
    }
    Ok(())
}

/// The log of runs: a file to which each process appends a line when it begins a job.
struct Runs {
    file: PathBuf,
    process: u32,
}

impl Runs {
    fn note(&self, job: &str, tick: u32) -> Result<()> {
        let mut file = File::options().create(true).append(true).open(&self.file)?;
        // In one write, so that no line of another process comes in between.
        Ok(file.write_all(format!("{job} {tick} {}\n", self.process).as_bytes())?)
    }

    /// The processes that ran the job at this tick.
    fn of(&self, job: &str, tick: u32) -> Result<Vec<u32>> {
        let begin = format!("{job} {tick} ");
        let text = if self.file.exists() { fs::read_to_string(&self.file)? } else { String::new() };
        let processes = text.lines().filter_map(|line| line.strip_prefix(&begin));
        Ok(processes.map(str::parse).collect::<std::result::Result<_, _>>()?)
    }
}

fn sleep_until(at: Duration) {
    thread::sleep(at.saturating_sub(now()));
}

/// The time since 1970.
fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

const TICK: Duration = Duration::from_secs(3);
const TICKS: u32 = 5;
const KILLED_AT: u32 = 3;
const AWAY_AT: u32 = 4;
const AWAY: Duration = Duration::from_secs(2);
/// How far the second process's clock is ahead.
const FAST: Duration = Duration::from_millis(150);
/// How far the third process's clock is behind.
const SLOW: Duration = Duration::from_millis(250);
/// How long the jobs take: less than the clocks differ.
const WORK: Duration = Duration::from_millis(50);
