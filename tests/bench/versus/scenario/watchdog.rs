//! Very many locks that are held, and have to be renewed.
//!
//! `raw` is the control and holds no locks. It runs a busy loop in the server as often and as long
//! as renewals would run, so its slow calls are the machine's noise.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::{LEASE, with_contestant};
use crate::bench::Bench;
use crate::clock::cpu_ns;
use crate::contestant::{Contestant, Guard, Name, Raw};
use crate::figures::{Figures, Limit};
use crate::job::Job;
use crate::memory::resident_bytes;
use crate::station;

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    let all = [Name::Distlock, Name::Raw, Name::AsyncRedisLock, Name::Redisson];
    measure_size(scenario, bench, 10_000, bench.options.pick(&all, &all[..1])).print();
    if bench.options.pick(true, false) {
        measure_size(scenario, bench, 100_000, &all[..2]).print();
    }
}

fn measure_size(
    scenario: &'static str,
    bench: &mut Bench,
    locks: u64,
    contestants: &[Name],
) -> Figures {
    let mut figures = observe(format!("{scenario}-{locks}"), bench, locks, contestants);
    figures.add_worst_run("client % of a core", bench.options.rounds, f64::max);
    let scale = locks as f64 / 10_000.0;
    let limits = [
        ("client % of a core", 1.5 * scale),
        ("server % of a core", 3.0 * scale),
        ("bytes/hold", 1024.0),
        ("calls over 1 ms", 0.0),
        ("latest renewal, of the lease", 0.5),
    ];
    for (metric, limit) in limits {
        let value = figures.value(Name::Distlock, metric);
        figures.judge(metric, value, Limit::AtMost(limit));
    }
    figures
}

/// Holds `locks` locks over several renewals, and measures the cost.
fn observe(title: String, bench: &mut Bench, locks: u64, contestants: &[Name]) -> Figures {
    let mut figures = Figures::new(title);
    // Whole thirds of a lease, so that every lock is renewed equally often.
    let window_ms = bench.options.pick(3, 1) * LEASE.as_millis() as u64 / 3;
    bench.take_turns(contestants, |bench, name, round| {
        let job = bench.job("watchdog", name).with("locks", locks);
        let outcome = round.run(bench, &[job.with("window_ms", window_ms)]);
        let client_seconds = window_ms as f64 / 1e3;
        let seconds = client_seconds + WATCHED.as_secs_f64();
        if let Some(commands) = outcome.commands {
            figures.add(name, "commands/s", commands / seconds);
            return;
        }
        figures.add(name, "client % of a core", outcome.sum("cpu_ns") / client_seconds / 1e7);
        figures.add(name, "server % of a core", outcome.server_cpu_ns / seconds / 1e7);
        figures.add(name, "latest renewal, of the lease", outcome.sum("latest_renewal"));
        figures.add(name, "bytes/hold", outcome.sum("bytes") / locks as f64);
        figures.add(name, "script us, median", bench.server.script_us("p50"));
        figures.add(name, "script us, 99 of 100", bench.server.script_us("p99"));
        figures.add(name, "calls over 1 ms", bench.server.slow_calls());
        figures.add(name, "server preempted/s", outcome.server_preemptions / seconds);
    });
    figures
}

pub(super) fn work(job: &Job) {
    with_contestant(job, |contestant| async {
        let window = Duration::from_millis(job.setting("window_ms"));
        if let Contestant::Raw(raw) = &contestant {
            return count(raw, job.setting("locks"), window).await;
        }
        let contestant = Arc::new(contestant);
        let bytes_before = resident_bytes();
        // Never released: the server's time for that would count as time for renewals.
        let holds = take(&contestant, job.setting("locks")).await.leak();
        // Let the first renewals pass before measuring.
        tokio::time::sleep(LEASE / 3).await;
        station::ready();
        let cpu_before = cpu_ns();
        tokio::time::sleep(window).await;
        station::report("cpu_ns", &[(cpu_ns() - cpu_before) as f64]);
        station::report("bytes", &[resident_bytes() - bytes_before]);
        // Do this last: checking so many locks costs CPU time itself.
        station::report("latest_renewal", &[latest_renewal(holds).await]);
    });
}

/// Runs the busy loop in the server at the rate of renewal requests for `locks` locks.
async fn count(raw: &Raw, locks: u64, window: Duration) {
    let mut ticks = tokio::time::interval(WATCHED.mul_f64(RENEWED_AT_ONCE / locks as f64));
    let mut count_for = async |time| {
        let end = tokio::time::Instant::now() + time;
        while ticks.tick().await < end {
            raw.count().await;
        }
    };
    station::ready();
    let cpu_before = cpu_ns();
    count_for(window).await;
    station::report("cpu_ns", &[(cpu_ns() - cpu_before) as f64]);
    count_for(WATCHED).await;
    station::report("bytes", &[f64::NAN]);
    station::report("latest_renewal", &[f64::NAN]);
}

/// Acquires `locks` locks and returns each task's holds. The vectors are sized exactly, since spare
/// capacity would count as the contestant's memory.
async fn take(contestant: &Arc<Contestant>, locks: u64) -> Vec<Vec<Guard>> {
    let mut taking = JoinSet::new();
    for first in 0..TAKERS {
        let contestant = Arc::clone(contestant);
        taking.spawn(async move {
            let mut holds = Vec::with_capacity(locks.div_ceil(TAKERS) as usize);
            for key in (first..locks).step_by(TAKERS as usize) {
                holds.push(contestant.small_hold(key).await);
            }
            holds
        });
    }
    taking.join_all().await
}

/// The largest fraction of a lease that elapsed before its renewal, as distlock reports it.
async fn latest_renewal(holds: &[Vec<Guard>]) -> f64 {
    let until = tokio::time::Instant::now() + WATCHED;
    let mut least = LEASE;
    // Check one task's holds at a time: checking all would take a core from the server for
    // milliseconds.
    for holds in holds.iter().cycle() {
        if tokio::time::Instant::now() >= until {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        for hold in holds {
            let Guard::Distlock(guard) = hold else { return f64::NAN };
            least = least.min(guard.remaining());
        }
    }
    1.0 - least.as_secs_f64() / LEASE.as_secs_f64()
}

/// A third of a lease, in which each lock is renewed once.
const WATCHED: Duration = LEASE.checked_div(3).expect("three is not zero");
const RENEWED_AT_ONCE: f64 = 50.0;
const TAKERS: u64 = 128;
