//! More tasks than a limited lock has room for, as with calls to a service that takes few at a time.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::with_contestant;
use crate::bench::Bench;
use crate::clock::{cpu_ns, now_ns};
use crate::contestant::{Contestant, LIMIT, Name};
use crate::figures::{Figures, Limit};
use crate::job::Job;
use crate::station;
use crate::statistics::{jain, max, mean};

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    for tasks in [16, 64] {
        let mut figures = Figures::new(format!("{scenario}-{tasks}"));
        let admitted = Name::LIMITED.into_iter().filter(|name| bench.options.admits(*name));
        let jobs: Vec<_> =
            admitted.map(|name| (name, bench.job(scenario, name).with("tasks", tasks))).collect();
        bench.take_short_turns(bench.options.pick(10, 4), &jobs, |name, outcome| {
            let sections: Vec<_> = outcome.rows("sections").map(|row| row[0]).collect();
            let count: f64 = sections.iter().sum();
            if let Some(commands) = outcome.commands {
                figures.add(name, "commands/section", commands / count);
                return;
            }
            let ideal_ns = outcome.sum("held_ns") / f64::from(LIMIT);
            figures.add(name, "sections/s", count * 1e9 / outcome.sum("elapsed_ns"));
            figures.add(name, "of ideal", outcome.sum("elapsed_ns") / ideal_ns);
            figures.add(name, "Jain", jain(&sections));
            let waits: Vec<_> = outcome.rows("longest_wait_ns").map(|row| row[0]).collect();
            figures.add(name, "longest wait ms", max(&waits) / 1e6);
            figures.add(name, "mean longest wait ms", mean(&waits) / 1e6);
            figures.add(name, "client µs/section", outcome.sum("cpu_ns") / count / 1e3);
            figures.add(name, "server µs/section", outcome.server_cpu_ns / count / 1e3);
        });
        for other in [Name::RawLimited, Name::DistributedSemaphore] {
            let of_other = figures.ratio(Name::DistlockLimited, other, "sections/s");
            figures.judge(format!("sections/s of {}", other.text()), of_other, Limit::AtLeast(1.0));
        }
        figures.print();
    }
}

pub(super) fn work(job: &Job) {
    with_contestant(job, |contestant| async {
        let contestant = Arc::new(contestant);
        // An untimed first run opens any connections that waiting needs.
        run(&contestant, job.setting("tasks")).await;
        loop {
            station::ready();
            let (begun_ns, cpu_before) = (now_ns(), cpu_ns());
            let tasks = run(&contestant, job.setting("tasks")).await;
            station::report("elapsed_ns", &[(now_ns() - begun_ns) as f64]);
            station::report("cpu_ns", &[(cpu_ns() - cpu_before) as f64]);
            station::report("held_ns", &[tasks.iter().map(|task| task.held_ns as f64).sum()]);
            for task in tasks {
                station::report("sections", &[task.sections as f64]);
                station::report("longest_wait_ns", &[task.longest_wait_ns as f64]);
            }
        }
    });
}

/// A task's totals for one turn.
#[derive(Default)]
struct Task {
    sections: u64,
    held_ns: u64,
    longest_wait_ns: u64,
}

async fn run(contestant: &Arc<Contestant>, tasks: u64) -> Vec<Task> {
    let until_ns = now_ns() + TURN.as_nanos() as u64;
    let mut running = JoinSet::new();
    for _ in 0..tasks {
        let contestant = Arc::clone(contestant);
        running.spawn(async move {
            let mut task = Task::default();
            while now_ns() < until_ns {
                let asked_ns = now_ns();
                let hold = contestant.hold(0).await;
                let held_ns = now_ns();
                tokio::time::sleep(SECTION).await;
                task.held_ns += now_ns() - held_ns;
                contestant.release(hold).await;
                task.sections += 1;
                task.longest_wait_ns = task.longest_wait_ns.max(held_ns - asked_ns);
            }
            task
        });
    }
    running.join_all().await
}

const SECTION: Duration = Duration::from_millis(5);
const TURN: Duration = Duration::from_millis(500);
