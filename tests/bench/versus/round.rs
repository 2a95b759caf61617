//! One contestant's turn: children that measure, and what the server saw of them.

use crate::bench::Bench;
use crate::child::{Child, Report};
use crate::job::Job;
use crate::monitor::Monitor;

/// The purpose of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Round {
    /// Commands are counted, which costs the server time.
    Counted,
    Timed,
}

/// The result of a turn.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) reports: Vec<Report>,
    /// The number of commands sent; `None` in a timed round.
    pub(crate) commands: Option<f64>,
    pub(crate) server_cpu_ns: f64,
    pub(crate) server_preemptions: f64,
}

impl Round {
    /// Runs the jobs concurrently, each in its own process.
    pub(crate) fn run(self, bench: &mut Bench, jobs: &[Job]) -> Outcome {
        let mut children: Vec<_> = jobs.iter().map(Child::start).collect();
        bench.server.watch_calls();
        self.watch(bench, || {
            children.iter_mut().for_each(Child::go);
            children.into_iter().map(Child::finish).collect()
        })
    }

    /// Runs `work`, and returns its reports with the server's counters for that time.
    pub(crate) fn watch(self, bench: &mut Bench, work: impl FnOnce() -> Vec<Report>) -> Outcome {
        let preemptions_before = bench.server.preemptions();
        let monitor = (self == Self::Counted).then(|| Monitor::start(&bench.server));
        let count = |bench: &mut Bench| monitor.as_ref().map(|m| m.count(&mut bench.server));
        let (before, cpu_before) = (count(bench), bench.server.cpu_ns());
        let reports = work();
        let server_preemptions = bench.server.preemptions() - preemptions_before;
        let server_cpu_ns = bench.server.cpu_ns() - cpu_before;
        let commands = count(bench).zip(before).map(|(after, before)| after - before);
        Outcome { reports, commands, server_cpu_ns, server_preemptions }
    }
}

impl Outcome {
    /// The sum of a number that every child reports once.
    pub(crate) fn sum(&self, name: &str) -> f64 {
        self.reports.iter().map(|report| report.one(name)).sum()
    }

    /// The rows called `name`, from all children.
    pub(crate) fn rows<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Vec<f64>> + 'a {
        self.reports.iter().flat_map(move |report| report.rows(name))
    }
}
