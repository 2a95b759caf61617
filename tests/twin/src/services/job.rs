//! A scheduled job on each instance.

use std::time::UNIX_EPOCH;

use distlock::LockKey;
use distlock::jobs::{Job, Tick};
use tokio::time::sleep_until;

use crate::figures::add;
use crate::instance::Instance;
use crate::program::Program;
use crate::time::{EPOCH, at, now, seconds, wall};
use crate::work::{database, write};

/// The job goes on in its task, until the instance shuts down.
pub(super) fn start(it: &Instance) {
    let Instance { program, number, .. } = *it;
    let job = it.locks.job(LockKey::literal("jobs:report"));
    // The failing instance makes each first attempt. If luck chose that instance, it would decide the figures too.
    let lag = seconds((program.is("one-fails") && number != FAILING).into());
    let job = job.__clock(move || wall() + program.period - program.first_tick() - lag);
    let work = move |tick| report(program, number, tick);
    if program.is("at") || program.is("once") {
        return start_single_ticks(&job, program, number);
    }
    let job = job.every(program.period);
    if program.is("until-done") {
        return job.until_done(program.period).spawn(work);
    } else if program.is("spawn") {
        return job.spawn(work);
    }
    tokio::spawn(job.run(work));
}

fn start_single_ticks(job: &Job, program: Program, instance: u64) {
    let work = move |tick| report(program, instance, tick);
    let ticks = (1..8).map(|count| program.period * count);
    for due in ticks.filter(|due| *due + program.period > now()) {
        let job = job.clone().at(UNIX_EPOCH + EPOCH + due);
        if program.is("at") {
            tokio::spawn(job.run(work));
        } else {
            tokio::spawn(async move {
                sleep_until(at(due)).await;
                job.run_once(work).await
            });
        }
    }
}

async fn report(program: Program, instance: u64, tick: Tick) -> Result<(), &'static str> {
    // The tick of the very start is left out: whether a new job runs it is no part of these scenarios.
    let start = UNIX_EPOCH + EPOCH + program.period - program.first_tick();
    let due = tick.instant().duration_since(start).unwrap_or_default();
    if due.is_zero() {
        return Ok(());
    }
    let is_first = database(|it| it.begun_ticks.insert(due));
    let is_finished = database(|it| it.finished_ticks.contains(&due));
    add("doubled", is_finished || !is_first && !program.is("until-done"));
    write(0, at(due), if program.is("slow") { program.period * 6 / 5 } else { program.work }).await;
    let is_bad_tick = is_first && due.as_secs() / program.period.as_secs() % 3 == 1;
    if program.is("failing") && is_bad_tick || program.is("one-fails") && instance == FAILING {
        return Err("the work has failed");
    }
    add("served", database(|it| it.finished_ticks.insert(due)));
    Ok(())
}

/// The instance whose work always fails in the way `one-fails`.
const FAILING: u64 = 1;
