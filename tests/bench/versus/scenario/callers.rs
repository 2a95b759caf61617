//! The callers of several instances, in two kinds of load: in a loop, and arriving at random.
//!
//! Each instance is a contestant with its own connections. All instances share one process, because
//! dozens of runtimes on a small machine would mostly measure its scheduler.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use tokio::task::{JoinSet, spawn_blocking};

use super::{LEASE, runtime};
use crate::child::Report;
use crate::clock::now_ns;
use crate::contestant::Contestant;
use crate::job::Job;
use crate::station;
use crate::statistics::percentile;

/// Runs `callers` callers that are spread over the instances. Each takes one key again and again, and
/// waits for as long as that takes.
pub(super) fn call_in_a_loop(job: &Job) {
    let runtime = runtime(job);
    let instances = runtime.block_on(connect(job));
    let (key, work) = (job.setting("first_key"), Duration::from_millis(job.setting("work_ms")));
    station::ready();
    let until_ns = now_ns() + job.setting("window_ms") * 1_000_000;
    let mut callers = JoinSet::new();
    for instance in instances.iter().cycle().take(job.setting("callers") as usize) {
        let instance = Arc::clone(instance);
        let caller = async move {
            let mut calls = Vec::new();
            while now_ns() < until_ns {
                calls.push(call(&instance, key, now_ns(), UNLIMITED_WAIT, work).await);
            }
            calls
        };
        callers.spawn_on(caller, runtime.handle());
    }
    report(until_ns, runtime.block_on(callers.join_all()).concat());
}

/// Starts calls at random times and instances, whether or not earlier calls have finished. Jobs with
/// the same `seed` get the same arrivals.
pub(super) fn call_at_random(job: &Job) {
    let runtime = runtime(job);
    let instances = runtime.block_on(connect(job));
    let (keys, work) =
        (Zipf::new(job.setting("keys")), Duration::from_millis(job.setting("work_ms")));
    let mut random = Rng::with_seed(job.setting("seed"));
    station::ready();
    let (mut calls, mut due_ns) = (JoinSet::new(), now_ns());
    let until_ns = due_ns + job.setting("window_ms") * 1_000_000;
    while due_ns < until_ns {
        thread::sleep(Duration::from_nanos(due_ns.saturating_sub(now_ns())));
        let instance = Arc::clone(&instances[random.usize(..instances.len())]);
        let key = job.setting("first_key") + keys.draw(&mut random);
        // The wait counts from when the call was due, so that a stall cannot hide itself.
        let arrival = async move { call(&instance, key, due_ns, DEFAULT_WAIT, work).await };
        calls.spawn_on(arrival, runtime.handle());
        // Independent arrivals have exponentially distributed gaps.
        due_ns += (-(1.0 - random.f64()).ln() * job.setting("mean_gap_ns") as f64) as u64;
    }
    report(until_ns, runtime.block_on(calls.join_all()));
}

/// The calls of one job, or of several, as the parent sees them.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// The wait of every call, including those that timed out.
    waits_ms: Vec<f64>,
    timeouts: f64,
}

impl Calls {
    pub(super) fn add(&mut self, report: &Report) {
        self.waits_ms.extend(report.rows("wait_ns").iter().map(|row| row[0] / 1e6));
        self.timeouts += report.one("timeouts");
    }

    pub(super) fn of(report: &Report) -> Self {
        let mut calls = Self::default();
        calls.add(report);
        calls
    }

    pub(super) fn count(&self) -> f64 {
        self.waits_ms.len() as f64
    }

    pub(super) fn timeouts_percent(&self) -> f64 {
        100.0 * self.timeouts / self.count()
    }

    /// The percentile of the waits, with `share` from 0 to 1.
    pub(super) fn wait_ms(&self, share: f64) -> f64 {
        percentile(&self.waits_ms, share)
    }
}

async fn connect(job: &Job) -> Vec<Arc<Contestant>> {
    let mut instances = Vec::new();
    for _ in 0..job.setting("instances") {
        let instance = Contestant::connect(job.contestant, &job.url, LEASE).await;
        // rslock connects only at its first call.
        instance.section(job.setting("first_key"), || ()).await;
        instances.push(Arc::new(instance));
    }
    instances
}

#[derive(Clone, Copy)]
struct Call {
    key: u64,
    asked_ns: u64,
    /// When the call got its lock, or gave up.
    answered_ns: u64,
    /// When its work ended; `None` if the call timed out.
    worked_until_ns: Option<u64>,
}

async fn call(
    instance: &Contestant,
    key: u64,
    asked_ns: u64,
    wait: Duration,
    work: Duration,
) -> Call {
    let guard = instance.hold_within(key, wait).await;
    let mut call = Call { key, asked_ns, answered_ns: now_ns(), worked_until_ns: None };
    if let Some(guard) = guard {
        // A thread does the waiting, since tokio's timers round up to whole milliseconds.
        spawn_blocking(move || thread::sleep(work)).await.expect("sleeping does not panic");
        call.worked_until_ns = Some(now_ns());
        instance.release(guard).await;
    }
    call
}

/// Reports every wait, but counts only the grants before `until_ns` towards the rate. After that the
/// waiters dwindle, and a polling lock is often idle.
fn report(until_ns: u64, mut calls: Vec<Call>) {
    for call in &calls {
        station::report("wait_ns", &[call.answered_ns.saturating_sub(call.asked_ns) as f64]);
    }
    let timeouts = calls.extract_if(.., |call| call.worked_until_ns.is_none()).count();
    station::report("timeouts", &[timeouts as f64]);

    calls.sort_unstable_by_key(|call| (call.key, call.answered_ns));
    let overlap = |pair: &[Call]| {
        pair[0].key == pair[1].key && pair[0].worked_until_ns > Some(pair[1].answered_ns)
    };
    assert!(!calls.windows(2).any(overlap), "a lock had two holders");

    // Timing from the first grant to the last avoids rounding to whole calls, which matters with long work.
    let mut grants_ns: Vec<_> = calls.iter().map(|call| call.answered_ns).collect();
    grants_ns.retain(|granted_ns| *granted_ns < until_ns);
    grants_ns.sort_unstable();
    let [first_ns, .., last_ns] = grants_ns[..] else { panic!("fewer than two calls were served") };
    let per_second = (grants_ns.len() - 1) as f64 * 1e9 / (last_ns - first_ns) as f64;
    station::report("served/s", &[per_second]);
}

/// Zipf's distribution: the key of rank `n` is drawn `1 / n` times as often as the first.
struct Zipf {
    cumulative_weights: Vec<f64>,
}

impl Zipf {
    fn new(keys: u64) -> Self {
        let sums = (1..=keys).scan(0.0, |sum, rank| {
            *sum += 1.0 / rank as f64;
            Some(*sum)
        });
        Self { cumulative_weights: sums.collect() }
    }

    fn draw(&self, random: &mut Rng) -> u64 {
        let point = random.f64() * self.cumulative_weights.last().expect("at least one key");
        self.cumulative_weights.partition_point(|sum| *sum < point) as u64
    }
}

/// distlock's default for `wait`.
const DEFAULT_WAIT: Duration = Duration::from_secs(3);
const UNLIMITED_WAIT: Duration = Duration::from_hours(1);
