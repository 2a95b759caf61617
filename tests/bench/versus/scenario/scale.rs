//! How cost grows: with keys, with processes that want one, with held locks, with waiters of a key, and
//! with keys that are waited for.

use super::{contended, uncontended, waiters, watchdog};
use crate::bench::Bench;
use crate::contestant::Name;
use crate::job::Job;

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    let ourselves = &[Name::Distlock];
    for keys in [6_400, 64_000, 640_000] {
        let title = format!("{scenario}-keys-{keys}");
        uncontended::observe(title, bench, (0, 64, keys), ourselves).print();
    }
    for processes in bench.options.pick(&[1, 10, 100][..], &[1, 10]) {
        let title = format!("{scenario}-processes-{processes}");
        let share = SECTIONS / processes;
        contended::observe_share(title, bench, (*processes, 1, share), 0, ourselves).print();
    }
    for locks in bench.options.pick(&[1_000, 10_000, 100_000][..], &[1_000, 10_000]) {
        let title = format!("{scenario}-held-{locks}");
        watchdog::observe(title, bench, *locks, ourselves).print();
    }
    for (waiting, keys) in [(100, 1), (1_000, 1), (10_000, 1), (10_000, 10), (10_000, 100)] {
        let title = format!("{scenario}-waiting-{waiting}-on-{keys}");
        waiters::observe(title, bench, (waiting, keys), ourselves).print();
    }
}

/// Never called: this scenario uses the jobs of other scenarios.
pub(super) fn work(job: &Job) {
    panic!("{job:?} has no work of its own");
}

/// The number of sections, summed over all processes.
const SECTIONS: u64 = 500;
