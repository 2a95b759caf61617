//! A job that runs once at each tick, whatever happens to the processes that could run it.
//!
//! Three processes run the job. One has a fast clock, another a slow clock and starts late. At the
//! third tick the process that runs the job is killed, around the fourth the store is unreachable for
//! two seconds, and over the fifth a process is frozen until shortly before the sixth.
//!
//! For comparison, each process also calls a function with `min_hold` at each tick. The process that
//! was frozen runs that one again, and so suppresses its next tick.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin nightly_faults
//! ```
//!
//! It starts a `redis-server` from the PATH, and takes about 25 seconds. The output says which
//! processes ran each at each tick:
//!
//! ```text
//! tick  job     min_hold alone
//! 1     2       2
//! 2     2       2
//! 3     2       2               process 2 is killed at work
//! 4     3       3               the store is away for 2s
//! 5     1       1, 3            process 3 is frozen for 3s
//! 6     1       nobody
//!
//! job: one run at each tick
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

use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use tempfile::TempDir;
use testkit::{Orders, Process, Proxy, RedisServer};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    // The child processes run this same program, started with `Orders`.
    let outcome = match Orders::given() {
        Some(orders) => be_an_instance(&orders).map(|()| true),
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
    let start_time = now();
    let at_tick = |tick: u32| start_time + TICK * tick;
    let program = env::current_exe()?;
    let start = |process: u32| {
        let orders = [
            ("url", proxy.url()),
            ("runs", runs.file.display().to_string()),
            ("process", process.to_string()),
            ("start_time", start_time.as_millis().to_string()),
        ];
        Process::start_program(&program, &orders)
    };

    let mut processes = vec![start(1), start(2)];
    sleep_until(at_tick(1) + TICK / 2);
    processes.push(start(3));

    let killed = loop {
        if let Some(run) = runs.of(JOB, KILLED_AT)?.first() {
            break *run;
        }
        if now() > at_tick(KILLED_AT + 1) {
            return Err("nobody ran the job that was to be killed".into());
        }
        thread::sleep(Duration::from_millis(5));
    };
    processes[killed as usize - 1].kill();

    sleep_until(at_tick(AWAY_AT) - AWAY * 3 / 4);
    proxy.refuse();
    proxy.cut();
    thread::sleep(AWAY);
    proxy.heal();

    let frozen = if killed == 3 { 1 } else { 3 };
    sleep_until(at_tick(FROZEN_AT) - TICK / 5);
    processes[frozen as usize - 1].pause();
    thread::sleep(TICK);
    processes[frozen as usize - 1].resume();

    sleep_until(at_tick(TICKS) + TICK / 2);
    report(&runs, killed, frozen)
}

/// Prints who ran what at each tick. Returns whether the job always ran once.
fn report(runs: &Runs, killed: u32, frozen: u32) -> Result<bool> {
    println!("tick  job     min_hold alone");
    let mut is_right = true;
    for tick in 1..=TICKS {
        let (job, alone) = (runs.of(JOB, tick)?, runs.of(ALONE, tick)?);
        is_right &= job.len() == 1;
        let event = match tick {
            KILLED_AT => format!("process {killed} is killed at work"),
            AWAY_AT => format!("the store is away for {AWAY:?}"),
            FROZEN_AT => format!("process {frozen} is frozen for {TICK:?}"),
            _ => String::new(),
        };
        let line = format!("{tick:<6}{:<8}{:<16}{event}", list(&job), list(&alone));
        println!("{}", line.trim_end());
    }
    println!();
    println!("{}", if is_right { "job: one run at each tick" } else { "job: FAILED" });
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
async fn be_an_instance(orders: &Orders) -> Result<()> {
    let process = u32::try_from(orders.number("process"))?;
    let runs = &Runs { file: orders.text("runs").into(), process };
    let locks = LockClient::connect(&orders.text("url")).await?;
    locks.install_default()?;
    let start_time = Duration::from_millis(orders.number("start_time"));
    let epoch = match process {
        1 => start_time,
        2 => start_time - FAST,
        _ => start_time + SLOW,
    };
    // This clock starts with the story, so that the ticks count from 1.
    let clock = move || now().saturating_sub(epoch);

    let job = locks.job(LockKey::literal("jobs:nightly")).every(TICK).lease(Duration::from_secs(1));
    let job = job.__clock(move || UNIX_EPOCH + clock()).run(|tick| async move {
        let number = tick.instant().duration_since(UNIX_EPOCH)?.as_secs() / TICK.as_secs();
        runs.work(JOB, number.try_into()?).await
    });
    let comparison = async {
        // A process that started late has missed a tick.
        let started_at = clock();
        for tick in (1..=TICKS).filter(|tick| TICK * *tick > started_at) {
            tokio::time::sleep((TICK * tick).saturating_sub(clock())).await;
            min_hold_alone(runs, tick).await?;
        }
        Ok(())
    };
    tokio::try_join!(async { Ok::<_, Box<dyn Error>>(job.await?) }, comparison)?;
    Ok(())
}

#[distributed_lock(
    key = "jobs:alone",
    min_hold = "1500ms",
    retry_errors = "1s",
    lease = "1s",
    fallback_with = skip,
)]
async fn min_hold_alone(runs: &Runs, tick: u32) -> Result<()> {
    runs.work(ALONE, tick).await
}

/// Another process runs the function, or has run it: that is not an error.
fn skip(error: LockError) -> Result<()> {
    if error.kind() == LockErrorKind::Timeout { Ok(()) } else { Err(error.into()) }
}

/// The log of runs: a file to which each process appends a line when it begins one.
struct Runs {
    file: PathBuf,
    process: u32,
}

impl Runs {
    async fn work(&self, kind: &str, tick: u32) -> Result<()> {
        let mut file = File::options().create(true).append(true).open(&self.file)?;
        // In one write, so that no line of another process comes in between.
        file.write_all(format!("{kind} {tick} {}\n", self.process).as_bytes())?;
        tokio::time::sleep(WORK).await;
        Ok(())
    }

    /// The processes that began a run of this kind at this tick.
    fn of(&self, kind: &str, tick: u32) -> Result<Vec<u32>> {
        let begin = format!("{kind} {tick} ");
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

const JOB: &str = "job";
const ALONE: &str = "alone";

const TICK: Duration = Duration::from_secs(3);
const TICKS: u32 = 6;
const KILLED_AT: u32 = 3;
const AWAY_AT: u32 = 4;
const FROZEN_AT: u32 = 5;
const AWAY: Duration = Duration::from_secs(2);
/// How far the second process's clock is ahead.
const FAST: Duration = Duration::from_millis(150);
/// How far the third process's clock is behind.
const SLOW: Duration = Duration::from_millis(250);
/// How long a run takes: less than the clocks differ.
const WORK: Duration = Duration::from_millis(50);
