//! The loads under which the locks are compared. No call gives up, so starvation shows as a long wait.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

use super::locks::Instance;
use crate::statistics::{mean, median, percentile};

#[derive(Clone, Copy)]
pub(super) enum Load {
    /// One task locks a new key in each call, without work.
    OneTask,
    /// One task locks the same key in each call, without work.
    SameKey,
    /// 32 tasks of one instance lock a new key in each call, and work for 5 ms.
    DistinctKeys,
    /// Eight tasks in each instance lock one key in a loop, and work for 5 ms.
    Saturated,
    /// 30 calls a second for one key arrive at random times and instances, and work for 20 ms.
    HalfBusy,
}

impl Load {
    pub(super) const ALL: [Self; 5] =
        [Self::OneTask, Self::SameKey, Self::DistinctKeys, Self::Saturated, Self::HalfBusy];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::OneTask => "one-task",
            Self::SameKey => "same-key",
            Self::DistinctKeys => "distinct-keys",
            Self::Saturated => "saturated",
            Self::HalfBusy => "half-busy",
        }
    }

    /// What the numbers that `run` returns mean.
    pub(super) fn figures(self) -> &'static [&'static str] {
        match self {
            Self::OneTask | Self::SameKey | Self::DistinctKeys => &["calls a second"],
            Self::Saturated => &["calls a second", "slowest instance's part of a fair share"],
            Self::HalfBusy => &["median wait in ms", "99th-percentile wait in ms"],
        }
    }

    /// Shares and percentiles need one long round.
    pub(super) fn rounds(self) -> usize {
        if matches!(self, Self::Saturated | Self::HalfBusy) { 1 } else { 3 }
    }

    pub(super) async fn run(self, fleet: &[Arc<Instance>]) -> Vec<f64> {
        let (first, ms) = (&fleet[..1], Duration::from_millis);
        match self {
            Self::OneTask => in_loops(first, 1, None, Duration::ZERO, ms(400)).await,
            Self::SameKey => in_loops(first, 1, Some(Key::new()), Duration::ZERO, ms(400)).await,
            Self::DistinctKeys => in_loops(first, 32, None, ms(5), ms(700)).await,
            Self::Saturated => {
                let rates = in_loops(fleet, 8, Some(Key::new()), ms(5), ms(6000)).await;
                let slowest = rates.iter().copied().fold(f64::INFINITY, f64::min);
                vec![rates.iter().sum(), slowest / mean(&rates)]
            }
            Self::HalfBusy => {
                let waits = at_random(fleet, 400, 30.0, ms(20)).await;
                vec![median(&waits), percentile(&waits, 0.99)]
            }
        }
    }
}

/// Opens the connections for locking and for waiting, and keeps the server busy for `time`.
pub(super) async fn warm_up(fleet: &[Arc<Instance>], time: Duration) {
    in_loops(fleet, 8, None, Duration::ZERO, time).await;
    in_loops(fleet, 1, Some(Key::new()), Duration::from_millis(1), time / 3).await;
}

/// Runs `tasks` loops in each instance, on `key` or else on new keys. Returns each instance's calls a
/// second.
async fn in_loops(
    fleet: &[Arc<Instance>],
    tasks: usize,
    key: Option<Key>,
    work: Duration,
    window: Duration,
) -> Vec<f64> {
    let (until, mut loops) = (Instant::now() + window, JoinSet::new());
    for (at, instance) in fleet.iter().enumerate().cycle().take(tasks * fleet.len()) {
        let (instance, key) = (Arc::clone(instance), key.clone());
        loops.spawn(async move {
            let mut calls = 0.0;
            while key.clone().unwrap_or_else(Key::new).call(&instance, work).await < until {
                calls += 1.0;
            }
            (at, calls)
        });
    }
    let mut rates = vec![0.0; fleet.len()];
    for (at, calls) in loops.join_all().await {
        rates[at] += calls / window.as_secs_f64();
    }
    rates
}

/// Starts `count` calls for one key, whether or not earlier ones have finished. Every lock gets the
/// same arrivals. Returns the waits in milliseconds.
async fn at_random(
    fleet: &[Arc<Instance>],
    count: u32,
    per_second: f64,
    work: Duration,
) -> Vec<f64> {
    let (key, mut random, mut calls) = (Key::new(), Rng::with_seed(1), JoinSet::new());
    let (start, window) = (Instant::now(), Duration::from_secs_f64(f64::from(count) / per_second));
    for _ in 0..count {
        let (instance, key) = (Arc::clone(&fleet[random.usize(..fleet.len())]), key.clone());
        let due = start + window.mul_f64(random.f64());
        calls.spawn(async move {
            sleep_until(due).await;
            // The wait counts from when the call was due, so that a stall cannot hide itself.
            (key.call(&instance, work).await - due).as_secs_f64() * 1e3
        });
    }
    calls.join_all().await
}

#[derive(Clone)]
struct Key {
    number: i64,
    /// Catches a lock that is fast because it does not exclude.
    witness: Arc<Mutex<()>>,
}

impl Key {
    fn new() -> Self {
        Self { number: fastrand::i64(0..), witness: Arc::default() }
    }

    /// Works under the lock, and returns when the work began.
    async fn call(self, instance: &Instance, work: Duration) -> Instant {
        let section = async {
            let _alone = self.witness.try_lock().expect("the lock has one holder");
            let begun_at = Instant::now();
            if !work.is_zero() {
                // tokio's timers would add up to a millisecond.
                spawn_blocking(move || thread::sleep(work)).await.expect("no panic");
            }
            begun_at
        };
        instance.locked(self.number, section).await
    }
}

/// The size of a fleet. Its instances share this process, but no connections.
pub(super) const INSTANCES: usize = 4;
