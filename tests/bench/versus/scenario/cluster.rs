//! Compares free locks on a single-node cluster with those on a standalone server.

use crate::bench::Bench;
use crate::contestant::Name;
use crate::figures::{Figures, Limit};
use crate::job::Job;
use crate::server::Server;

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    if !cfg!(feature = "cluster") {
        return eprintln!("  left out without --features cluster");
    }
    let node = Server::start_clustered(&[]);
    // Disabling `EVAL` blocks only the multi-slot script: the others used here are preloaded.
    let refusing = Server::start_clustered(&["--rename-command", "EVAL", ""]);
    let servers = [
        (Name::Distlock, bench.server.url()),
        (Name::DistlockCluster, node.url()),
        (Name::DistlockPipelines, refusing.url()),
    ];
    for tasks in bench.options.tasks(&[1, 16, 64]) {
        let mut figures = Figures::new(format!("{scenario}-{tasks}"));
        let jobs = servers.each_ref().map(|(name, url)| {
            (*name, Job::new(scenario, *name, url).with("tasks", tasks).with("keys", tasks))
        });
        bench.take_short_turns(25, &jobs, |name, outcome| {
            if outcome.commands.is_none() {
                let pairs = outcome.sum("pairs");
                figures.add(name, "pairs/s", pairs * 1e9 / outcome.sum("elapsed_ns"));
                figures.add(name, "client µs/pair", outcome.sum("cpu_ns") / pairs / 1e3);
            }
        });
        for name in [Name::DistlockCluster, Name::DistlockPipelines] {
            figures.add(name, "of one server", figures.ratio(name, Name::Distlock, "pairs/s"));
        }
        let of_one = figures.value(Name::DistlockCluster, "of one server");
        figures.judge("pairs/s of one server", of_one, Limit::AtLeast(0.95));
        figures.print();
    }
}
