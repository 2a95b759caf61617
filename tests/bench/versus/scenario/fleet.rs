//! Many instances with few callers each, so that most hand-overs go through Redis, which is a
//! millisecond away.
//!
//! Each instance is a contestant with its own connections. All instances share one process, because
//! dozens of runtimes on a small machine would mostly measure its scheduler.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use tokio::task::{JoinSet, spawn_blocking};

use super::{LEASE, runtime};
use crate::bench::Bench;
use crate::clock::now_ns;
use crate::contestant::{Contestant, Guard, Name};
use crate::figures::Figures;
use crate::job::Job;
use crate::statistics::percentile;
use crate::{distance, station};

/// The same callers take one key in a loop: first on a few instances, then on an instance each.
pub(super) fn measure_one_key(scenario: &'static str, bench: &mut Bench) {
    for instances in [4, CALLERS] {
        let title = format!("{scenario}-{instances}x{}", CALLERS / instances);
        measure(&title, scenario, bench, instances);
    }
}

/// Calls for one key arrive at random, faster than a polling lock serves them.
pub(super) fn measure_peak(scenario: &'static str, bench: &mut Bench) {
    measure(scenario, scenario, bench, 64);
}

/// An ordinary day in a shop: calls arrive at random, and a few of many keys are popular.
pub(super) fn measure_many_keys(scenario: &'static str, bench: &mut Bench) {
    measure(scenario, scenario, bench, 16);
}

pub(super) fn work_one_key(job: &Job) {
    let runtime = runtime(job);
    let fleet = runtime.block_on(connect(job));
    station::ready();
    let begun_ns = now_ns();
    let until_ns = begun_ns + job.setting("window_ms") * 1_000_000;
    let mut callers = JoinSet::new();
    for instance in fleet.iter().cycle().take(CALLERS) {
        callers.spawn_on(call_until(Arc::clone(instance), until_ns), runtime.handle());
    }
    report(until_ns, &runtime.block_on(callers.join_all()).concat());
}

pub(super) fn work_peak(job: &Job) {
    work_arrivals(job, &PEAK);
}

pub(super) fn work_many_keys(job: &Job) {
    work_arrivals(job, &MANY_KEYS);
}

/// Calls that arrive at random times and instances, whether or not earlier calls have finished.
struct Arrivals {
    per_second: f64,
    keys: u32,
    work: Duration,
}

fn work_arrivals(job: &Job, arrivals: &Arrivals) {
    let Arrivals { per_second, keys, work } = *arrivals;
    let runtime = runtime(job);
    let fleet = runtime.block_on(connect(job));
    let keys = Zipf::new(keys);
    // A fixed seed gives every contestant the same arrivals.
    let mut random = Rng::with_seed(1);
    station::ready();
    let begun_ns = now_ns();
    let until_ns = begun_ns + job.setting("window_ms") * 1_000_000;
    let (mut calls, mut due_ns) = (JoinSet::new(), begun_ns);
    while due_ns < until_ns {
        thread::sleep(Duration::from_nanos(due_ns.saturating_sub(now_ns())));
        let instance = Arc::clone(&fleet[random.usize(..fleet.len())]);
        let key = keys.draw(&mut random);
        // The wait counts from when the call was due, so that a stall cannot hide itself.
        let arrival = async move {
            let guard = instance.hold_within(key, WAIT).await?;
            Some(finish_call(&instance, guard, work, due_ns).await)
        };
        calls.spawn_on(arrival, runtime.handle());
        // Independent arrivals have exponentially distributed gaps.
        due_ns += (-(1.0 - random.f64()).ln() * 1e9 / per_second) as u64;
    }
    let arrived = calls.len();
    let served: Vec<_> = runtime.block_on(calls.join_all()).into_iter().flatten().collect();
    station::report("failed", &[(arrived - served.len()) as f64]);
    report(until_ns, &served);
}

fn measure(title: &str, scenario: &'static str, bench: &mut Bench, instances: usize) {
    let window_ms = bench.options.pick(8_000, 1_000);
    let url = distance::url_behind(Duration::from_millis(1), bench.server.port());
    let mut figures = Figures::new(title);
    bench.take_turns(&[Name::Distlock, Name::Rslock], |bench, name, round| {
        let job = Job::new(scenario, name, &url).with("window_ms", window_ms);
        let outcome = round.run(bench, &[job.with("instances", instances as u64)]);
        let waits: Vec<_> = outcome.rows("wait_ns").map(|row| row[0] / 1e6).collect();
        // Only random arrivals can fail: callers in a loop wait without a limit.
        let failed = outcome.rows("failed").next().map_or(0.0, |row| row[0]);
        let calls = waits.len() as f64 + failed;
        if let Some(commands) = outcome.commands {
            figures.add(name, "commands/call", commands / calls);
            return;
        }
        figures.add(name, "calls/s", outcome.sum("in_window") * 1e3 / window_ms as f64);
        figures.add(name, "wait p50 ms", percentile(&waits, 0.5));
        figures.add(name, "wait p99 ms", percentile(&waits, 0.99));
        figures.add(name, "calls", calls);
        figures.add(name, "failed", failed);
    });
    figures.print();
}

async fn connect(job: &Job) -> Vec<Arc<Contestant>> {
    let mut fleet = Vec::new();
    for _ in 0..job.setting("instances") {
        let instance = Contestant::connect(job.contestant, &job.url, LEASE).await;
        // rslock connects only at its first call.
        instance.section(0, || ()).await;
        fleet.push(Arc::new(instance));
    }
    fleet
}

/// When a call asked for its lock, and when it got it.
#[derive(Clone, Copy)]
struct Call {
    asked_ns: u64,
    granted_ns: u64,
}

async fn call_until(instance: Arc<Contestant>, until_ns: u64) -> Vec<Call> {
    let mut calls = Vec::new();
    while now_ns() < until_ns {
        let asked_ns = now_ns();
        let guard = instance.hold(0).await;
        calls.push(finish_call(&instance, guard, ONE_KEY_WORK, asked_ns).await);
    }
    calls
}

/// Works under a lock that has just been granted, and releases it.
async fn finish_call(instance: &Contestant, guard: Guard, work: Duration, asked_ns: u64) -> Call {
    let granted_ns = now_ns();
    // A thread does the waiting, since tokio's timers round up to whole milliseconds.
    spawn_blocking(move || thread::sleep(work)).await.expect("sleeping does not panic");
    instance.release(guard).await;
    Call { asked_ns, granted_ns }
}

/// Reports every wait, but counts only the grants before `until_ns` towards the rate. After that the
/// waiters dwindle, and a polling lock is often idle.
fn report(until_ns: u64, calls: &[Call]) {
    let in_window = calls.iter().filter(|call| call.granted_ns < until_ns).count();
    station::report("in_window", &[in_window as f64]);
    for call in calls {
        station::report("wait_ns", &[call.granted_ns.saturating_sub(call.asked_ns) as f64]);
    }
}

/// Zipf's distribution: the key of rank `n` is drawn `1 / n` times as often as the first.
struct Zipf {
    cumulative_weights: Vec<f64>,
}

impl Zipf {
    fn new(keys: u32) -> Self {
        let sums = (1..=keys).scan(0.0, |sum, rank| {
            *sum += 1.0 / f64::from(rank);
            Some(*sum)
        });
        Self { cumulative_weights: sums.collect() }
    }

    fn draw(&self, random: &mut Rng) -> u64 {
        let point = random.f64() * self.cumulative_weights.last().expect("at least one key");
        self.cumulative_weights.partition_point(|sum| *sum < point) as u64
    }
}

/// On the one key, in all instances together.
const CALLERS: usize = 64;
const ONE_KEY_WORK: Duration = Duration::from_millis(2);

const PEAK: Arrivals = Arrivals { per_second: 300.0, keys: 1, work: ONE_KEY_WORK };
const MANY_KEYS: Arrivals =
    Arrivals { per_second: 1_000.0, keys: 10_000, work: Duration::from_millis(5) };
/// How long a random arrival waits before it fails: distlock's default.
const WAIT: Duration = Duration::from_secs(3);
