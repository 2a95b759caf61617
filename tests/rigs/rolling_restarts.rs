//! How many ticks of a job are lost in rolling restarts that are aimed at the tick.
//!
//! Two processes run a job on Redis. At every other tick one of them gets SIGTERM, in turn within
//! 5 ms of the tick and shortly before it. It serves its last requests for a while, shuts down with no
//! further time, and is replaced. One such fleet calls `drain` at the signal, and another does not.
//!
//! ```sh
//! cargo run -p distlock-rigs --bin rolling_restarts        # 50 restarts, in 200 seconds
//! cargo run -p distlock-rigs --bin rolling_restarts -- 10
//! ```
//!
//! The exit code is 0 only if no tick ran twice, and the fleet that drains lost none.

use std::error::Error;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, thread};

use distlock::{LockClient, LockKey};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::{Orders, Process, RedisServer};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

fn main() -> Result<ExitCode> {
    // The child processes run this same program, started with `Orders`.
    if let Some(orders) = Orders::given() {
        return be_an_instance(&orders).map(|()| ExitCode::SUCCESS);
    }
    let restarts = env::args().nth(1).map_or(Ok(50), |text| text.parse::<u32>());
    let restarts = restarts.map_err(|error| format!("the number of restarts: {error}"))?;
    let fleets =
        [false, true].map(|drains| (drains, thread::spawn(move || roll(drains, restarts))));
    let mut is_right = true;
    for (drains, fleet) in fleets {
        let Count { lost, repeated } = fleet.join().map_err(|_| "a fleet has panicked")??;
        let name = if drains { "with drain" } else { "without drain" };
        println!("{name}: {lost} ticks lost and {repeated} repeated in {restarts} restarts");
        is_right &= repeated == 0 && !(drains && lost > 0);
    }
    Ok(if is_right { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

struct Count {
    /// Ticks whose work has ended nowhere.
    lost: usize,
    /// Ticks whose work has begun more than once.
    repeated: usize,
}

fn roll(drains: bool, restarts: u32) -> Result<Count> {
    let (server, folder) = (RedisServer::start(), TempDir::with_prefix("restarts-")?);
    let (program, log) = (env::current_exe()?, folder.path().join("log"));
    let orders = [
        ("url", server.url()),
        ("log", log.display().to_string()),
        ("drains", u8::from(drains).to_string()),
    ];
    let start = || Process::start_program(&program, &orders);
    let mut processes = [start(), start()];
    let first = u32::try_from(now().as_secs() / TICK.as_secs())? + 3;

    for restart in 0..restarts {
        let early = if restart % 4 < 2 { Duration::from_millis(5) } else { REQUESTS * 3 / 4 };
        let jitter = Duration::from_micros(fastrand::u64(..10_000));
        thread::sleep((TICK * (first + 2 * restart) - early + jitter).saturating_sub(now()));
        let process = &mut processes[restart as usize % 2];
        let pid = Pid::from_raw(process.id().try_into()?).ok_or("a child has no id")?;
        kill_process(pid, Signal::TERM)?;
        if !process.wait(Duration::from_secs(30)) {
            return Err("an instance has failed".into());
        }
        *process = start();
    }
    let end = first + 2 * restarts;
    thread::sleep((TICK * end).saturating_sub(now()));

    let log = fs::read_to_string(log)?;
    let count = |word: &str, tick: u32| {
        log.lines().filter(|line| *line == format!("{word} {tick}")).count()
    };
    Ok(Count {
        lost: (first..end).filter(|tick| count("ends", *tick) == 0).count(),
        repeated: (first..end).filter(|tick| count("begins", *tick) > 1).count(),
    })
}

#[tokio::main(flavor = "current_thread")]
async fn be_an_instance(orders: &Orders) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (locks, log) = (LockClient::connect(&orders.text("url")).await?, orders.text("log"));
    let log = Path::new(&log);
    let job = locks.job(LockKey::literal("jobs:tidy")).every(TICK).run(|tick| async move {
        let number = tick.instant().duration_since(UNIX_EPOCH)?.as_secs() / TICK.as_secs();
        note(log, "begins", number)?;
        sleep(WORK).await;
        note(log, "ends", number)
    });
    let end = async {
        terminate.recv().await;
        if orders.number("drains") == 1 {
            locks.drain();
        }
        // Both fleets have the same time. A run that began before the signal ends well within it.
        sleep(REQUESTS).await;
        locks.shutdown(Duration::ZERO).await
    };
    tokio::try_join!(job, end)?;
    Ok(())
}

fn note(log: &Path, word: &str, tick: u64) -> Result<()> {
    let mut file = File::options().create(true).append(true).open(log)?;
    // In one write, so that no line of another process comes in between.
    Ok(file.write_all(format!("{word} {tick}\n").as_bytes())?)
}

/// The time since 1970.
fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

const TICK: Duration = Duration::from_secs(2);
const WORK: Duration = Duration::from_millis(500);
/// For how long an instance serves its last requests.
const REQUESTS: Duration = Duration::from_millis(1_200);
