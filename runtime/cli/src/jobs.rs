//! The table of jobs that `ls` and `watch` show.

use std::iter::once;
use std::time::SystemTime;

use distlock::survey::{JobReport, JobState, LockState, TickState};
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

/// `line` in the colour of `state`, for a terminal.
pub(crate) fn paint(line: &str, state: JobState) -> String {
    let as_bad = match state {
        JobState::Undone => LockState::Silent,
        JobState::Overdue => LockState::LongWait,
        _ => LockState::Held,
    };
    table::paint(line, as_bad)
}

/// What becomes of the tick if the run is stopped.
pub(crate) fn after_stop(job: &JobReport) -> &'static str {
    match job.would_repeat {
        Some(true) => "The tick will run again if an instance is free for it.",
        Some(false) => "The tick will not run again.",
        None => "The tick runs again only if the job has until_done.",
    }
}

fn cells(job: &JobReport) -> [String; COLUMNS] {
    let (state, none) = (job.state.to_string(), || "-".to_owned());
    // In capitals, for those who see no colour.
    let state = if job.state <= JobState::Overdue { state.to_uppercase() } else { state };
    let run = job.run.as_ref().map_or_else(none, |run| who(run.holder.owner()));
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

const HEADING: [&str; COLUMNS] = ["JOB", "STATE", "RUNS ON", "NEXT TICK", "LAST TICK"];
const COLUMNS: usize = 5;
