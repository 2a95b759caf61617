//! The scenarios. Each has two halves: `measure` runs in the parent, hands out jobs and turns the
//! reports into figures; `work` runs in a child and does the job.

use std::future::Future;
use std::thread;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::bench::Bench;
use crate::contestant::Contestant;
use crate::job::Job;
use crate::station;

mod callers;
mod contended;
mod fleet;
mod handover;
mod hot_key;
mod limited;
mod overload;
mod readers;
mod sections;
mod uncontended;
mod viewers;
mod waiters;
mod watchdog;

struct Scenario {
    name: &'static str,
    measure: fn(&'static str, &mut Bench),
    work: fn(&Job),
}

/// The names of all scenarios.
pub(crate) fn names() -> Vec<&'static str> {
    ALL.iter().map(|scenario| scenario.name).collect()
}

/// Measures the scenarios that the command line selects.
pub(crate) fn measure(bench: &mut Bench) {
    for scenario in &ALL {
        if bench.options.wants(scenario.name) {
            eprintln!("{}", scenario.name);
            (scenario.measure)(scenario.name, bench);
        }
    }
}

/// Runs a child's job. After `LONGEST_JOB` the child exits, which fails the benchmark.
pub(crate) fn work(job: &Job) {
    let text = format!("{job:?} took longer than {LONGEST_JOB:?}");
    thread::spawn(move || {
        thread::sleep(LONGEST_JOB);
        eprintln!("{text}");
        std::process::exit(1);
    });
    let scenario = ALL.iter().find(|scenario| scenario.name == job.scenario);
    (scenario.expect("a job names a scenario").work)(job);
    station::done();
}

/// A child's runtime: as `#[tokio::main]` makes it, unless the job says `threads=1`.
fn runtime(job: &Job) -> Runtime {
    let mut builder = if job.setting("threads") == 1 {
        Builder::new_current_thread()
    } else {
        Builder::new_multi_thread()
    };
    builder.enable_all().build().expect("a runtime")
}

/// Runs `body` on the child's runtime with its contestant.
fn with_contestant<F: Future<Output = ()>>(job: &Job, body: impl FnOnce(Contestant) -> F) {
    runtime(job).block_on(async {
        body(Contestant::connect(job.contestant, &job.url, LEASE).await).await;
    });
}

/// The lease of all contestants.
const LEASE: Duration = Duration::from_secs(10);
const LONGEST_JOB: Duration = Duration::from_secs(90);

static ALL: [Scenario; 18] = [
    Scenario { name: "uncontended", measure: uncontended::measure, work: uncontended::work },
    Scenario {
        name: "uncontended-one-thread",
        measure: uncontended::measure_one_thread,
        work: uncontended::work,
    },
    Scenario { name: "distant", measure: uncontended::measure_distant, work: uncontended::work },
    Scenario { name: "cart", measure: uncontended::measure_cart, work: uncontended::work },
    Scenario { name: "kinds", measure: uncontended::measure_kinds, work: uncontended::work },
    Scenario { name: "limited", measure: limited::measure, work: limited::work },
    Scenario { name: "readers", measure: readers::measure, work: readers::work },
    Scenario { name: "contended-share", measure: contended::measure_share, work: contended::work },
    Scenario { name: "contended-rate", measure: contended::measure_rate, work: contended::work },
    Scenario {
        name: hot_key::THROUGHPUT,
        measure: hot_key::measure_throughput,
        work: callers::call_in_a_loop,
    },
    Scenario {
        name: "hot-key-timeouts",
        measure: hot_key::measure_timeouts,
        work: callers::call_at_random,
    },
    Scenario {
        name: "fleet-one-key",
        measure: fleet::measure_one_key,
        work: callers::call_in_a_loop,
    },
    Scenario {
        name: "fleet-many-keys",
        measure: fleet::measure_many_keys,
        work: callers::call_at_random,
    },
    Scenario { name: "overload", measure: overload::measure, work: overload::work },
    Scenario { name: "hand-over", measure: handover::measure, work: handover::work },
    Scenario { name: "watchdog", measure: watchdog::measure, work: watchdog::work },
    Scenario { name: "waiters", measure: waiters::measure, work: waiters::work },
    Scenario { name: "viewers", measure: viewers::measure, work: viewers::work },
];
