//! Many readers and one writer, or none: how much is read, and how long the writer waits.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::with_contestant;
use crate::bench::Bench;
use crate::clock::now_ns;
use crate::contestant::{Contestant, Name};
use crate::figures::{Figures, Limit};
use crate::job::Job;
use crate::station;
use crate::statistics::{max, median};

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    for writers in [0, 1] {
        let mut figures = Figures::new(format!("{scenario}-{READERS}-writers-{writers}"));
        let admitted = Name::SHARED.into_iter().filter(|name| bench.options.admits(*name));
        let jobs: Vec<_> = admitted
            .map(|name| (name, bench.job(scenario, name).with("writers", writers)))
            .collect();
        bench.take_short_turns(bench.options.pick(6, 3), &jobs, |name, outcome| {
            let (reads, writes) = (outcome.sum("reads"), outcome.rows("wait_ns").count() as f64);
            if let Some(commands) = outcome.commands {
                figures.add(name, "commands/section", commands / (reads + writes));
                return;
            }
            figures.add(name, "reads/s", reads * 1e9 / outcome.sum("elapsed_ns"));
            if writers > 0 {
                let waits: Vec<_> = outcome.rows("wait_ns").map(|row| row[0] / 1e6).collect();
                figures.add(name, "writes/s", writes * 1e9 / outcome.sum("elapsed_ns"));
                figures.add(name, "writer's median wait ms", median(&waits));
                figures.add(name, "writer's longest wait ms", max(&waits));
            }
        });
        let of_peer = figures.ratio(Name::DistlockShared, Name::DistributedReaders, "reads/s");
        figures.judge("reads/s of the peer", of_peer, Limit::AtLeast(1.0));
        figures.print();
    }
}

pub(super) fn work(job: &Job) {
    with_contestant(job, |contestant| async {
        let contestant = Arc::new(contestant);
        let writes = job.setting("writers") > 0;
        run(&contestant, writes).await;
        loop {
            station::ready();
            let begun_ns = now_ns();
            let (reads, waits) = run(&contestant, writes).await;
            station::report("elapsed_ns", &[(now_ns() - begun_ns) as f64]);
            station::report("reads", &[reads as f64]);
            waits.iter().for_each(|wait_ns| station::report("wait_ns", &[*wait_ns as f64]));
        }
    });
}

/// Runs one turn. Returns the number of reads, and each wait of the writer in nanoseconds.
async fn run(contestant: &Arc<Contestant>, writes: bool) -> (u64, Vec<u64>) {
    let until_ns = now_ns() + TURN.as_nanos() as u64;
    let mut readers = JoinSet::new();
    for _ in 0..READERS {
        let contestant = Arc::clone(contestant);
        readers.spawn(async move {
            let mut reads = 0;
            while now_ns() < until_ns {
                let hold = contestant.hold(0).await;
                tokio::time::sleep(READ).await;
                contestant.release(hold).await;
                reads += 1;
            }
            reads
        });
    }
    let mut waits = Vec::new();
    while writes && now_ns() < until_ns {
        tokio::time::sleep(BETWEEN_WRITES).await;
        let asked_ns = now_ns();
        let hold = contestant.hold_alone(0).await;
        waits.push(now_ns() - asked_ns);
        tokio::time::sleep(WRITE).await;
        contestant.release(hold).await;
    }
    (readers.join_all().await.into_iter().sum(), waits)
}

const READERS: u64 = 64;
const READ: Duration = Duration::from_millis(5);
const WRITE: Duration = Duration::from_millis(5);
const BETWEEN_WRITES: Duration = Duration::from_millis(50);
const TURN: Duration = Duration::from_secs(1);
