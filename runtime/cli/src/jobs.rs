//! The table of jobs that `ls` and `watch` show, and what the command says about stopping a run.

use std::iter::once;
use std::time::SystemTime;

use distlock::__private::date;
use distlock::survey::{JobReport, JobState, LockReport, LockState, TickState};
use unicode_width::UnicodeWidthStr;

use crate::table;
use crate::text::{cut, pad, time, visible, who};

/// One line for the heading and one for each job, none wider than `columns`.
pub(crate) fn lines(jobs: &[JobReport], columns: usize) -> Vec<String> {
    let rows: Vec<_> = once(HEADING.map(str::to_owned)).chain(jobs.iter().map(cells)).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].width()).max().unwrap_or(0);
    let mut widths: [usize; COLUMNS] = std::array::from_fn(width);
    // A long key must not push the state off the screen.
    widths[0] = widths[0].min(columns / 3);
    let line = |row: &[String; COLUMNS]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| pad(&cut(cell, width), width));
        cut(Vec::from_iter(cells).join("  ").trim_end(), columns)
    };
    rows.iter().map(line).collect()
}

/// `line` in the colour of the job's state, for a terminal.
pub(crate) fn paint(line: &str, job: &JobReport) -> String {
    let as_bad = match job.state {
        JobState::Undone => LockState::Silent,
        JobState::Overdue => LockState::LongWait,
        _ => job.run_problem.unwrap_or(LockState::Held),
    };
    table::paint(line, as_bad)
}

/// Whether a lock is shown apart from the jobs, whose rows also show the problems of their locks.
pub(crate) fn is_apart(lock: &LockReport) -> bool {
    !lock.is_mark && !lock.is_run
}

pub(crate) fn needs_attention(job: &JobReport) -> bool {
    job.has_problem() || job.state == JobState::Overdue
}

/// Which tick the job's run is for, and what a stop means for that tick. Both sentences stay true while they are on
/// the screen, and each fits 80 columns.
pub(crate) fn describe_tick(job: &JobReport) -> [String; 2] {
    let Some(tick) = job.run_tick else {
        let repeat = "A stopped tick can be repeated only within a window of until_done.";
        return ["The tick of this run is unknown.", repeat].map(str::to_owned);
    };
    let repeat = match job.repeats_until {
        None => "The job has no until_done, so a stopped tick is not repeated.".to_owned(),
        Some(end) if end <= SystemTime::now() => {
            format!("Its window ended at {}, so it is not repeated.", date(end))
        }
        Some(end) => format!("A stopped tick can be repeated only until {}.", date(end)),
    };
    [format!("This run is for the tick of {}.", date(tick)), repeat]
}

fn cells(job: &JobReport) -> [String; COLUMNS] {
    let (state, none) = (job.shown_state(), || "-".to_owned());
    // In capitals, for those who see no colour.
    let state = if needs_attention(job) { state.to_uppercase() } else { state };
    let run = job.run.as_ref().map_or_else(none, |run| {
        let tick = job.run_tick.map_or_else(|| "unknown".to_owned(), relative);
        format!("{}, tick {tick}", who(run.holder.owner()))
    });
    let (ago, by) = (relative(job.last_tick), visible(&job.last_by));
    let last = match job.last_state {
        TickState::Done => format!("{ago}, done by {by}"),
        _ => format!("{ago}, not done, begun by {by}"),
    };
    [visible(&job.key), state, run, job.next_tick.map_or_else(none, relative), last]
}

fn relative(instant: SystemTime) -> String {
    match instant.elapsed() {
        Ok(ago) => format!("{} ago", time(ago)),
        Err(ahead) => format!("in {}", time(ahead.duration())),
    }
}

pub(crate) const HOW_TO_REPAIR: &str =
    "https://docs.rs/distlock/latest/distlock/guide/jobs/index.html#repairing-a-tick";

const HEADING: [&str; COLUMNS] = ["JOB", "STATE", "RUNS ON", "NEXT TICK", "LAST TICK"];
const COLUMNS: usize = 5;
