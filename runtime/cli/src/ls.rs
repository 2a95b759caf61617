//! `distlock ls`: which locks are held, and which of them have a problem.

use std::io::{self, IsTerminal, Write, stderr, stdout};
use std::time::{Duration, Instant};

use distlock::LockClient;
use distlock::survey::LockReport;

use crate::args::ListArguments;
use crate::pattern::Pattern;
use crate::reword::explain;
use crate::say::{say, written};
use crate::text::visible;
use crate::{inspect, json, table};

pub(crate) async fn list(locks: &LockClient, arguments: &ListArguments) -> Result<u8, String> {
    let pattern = Pattern(&arguments.prefix);
    let survey = locks.survey(pattern.prefix()).observe(arguments.observe.time());
    let mut progress = Progress { begun_at: Instant::now(), shown_at: None, pages: 0 };
    let overview = survey.once_paced(|found| progress.page_read(found)).await;
    progress.clear();
    let mut overview = overview.map_err(|error| explain(&error))?;
    overview.locks.retain(|lock| pattern.matches(&lock.key));
    if arguments.json {
        overview.locks.sort_by(|one, other| one.key.cmp(&other.key));
        written(overview.locks.iter().flat_map(json::listed).try_for_each(|it| json::print(&it)))?;
    } else if !overview.locks.is_empty() {
        written(print(&overview.locks))?;
        // Apart from the table, which people pass on to other programs.
        let problems = overview.locks.iter().filter(|lock| lock.state.is_problem());
        for lock in problems.take(EXPLAINED) {
            let explanation = lock.explanation.as_deref().unwrap_or_default();
            say(visible(&format!("{}: {explanation}", lock.key)));
        }
    } else if stderr().is_terminal() {
        say(format_args!("no such lock is held in {}", locks.address()));
    }
    overview.notes.iter().for_each(say);
    if overview.locks.iter().any(|lock| !lock.is_judged()) {
        inspect::hint_at_observing(locks);
    }
    Ok(0)
}

/// Shows on standard error that a long search goes on. A terminal has one line that changes.
struct Progress {
    begun_at: Instant,
    shown_at: Option<Instant>,
    pages: usize,
}

impl Progress {
    fn page_read(&mut self, found: usize) {
        self.pages += 1;
        let is_terminal = stderr().is_terminal();
        let every = Duration::from_secs(if is_terminal { 1 } else { 10 });
        if self.pages < QUIET_PAGES || self.shown_at.is_some_and(|at| at.elapsed() < every) {
            return;
        }
        self.clear();
        self.shown_at = Some(Instant::now());
        let (pages, seconds) = (self.pages, self.begun_at.elapsed().as_secs());
        let line = format!("still searching after {seconds}s: {pages} pages read, locks: {found}");
        let _ = write!(stderr(), "distlock: {line}{}", if is_terminal { "" } else { "\n" });
    }

    fn clear(&self) {
        if self.shown_at.is_some() && stderr().is_terminal() {
            let _ = write!(stderr(), "\r\x1b[K");
        }
    }
}

/// Lines are cut and coloured only on a terminal.
fn print(locks: &[LockReport]) -> io::Result<()> {
    let (rows, mut out) = (table::rows(locks), stdout().lock());
    let is_terminal = out.is_terminal();
    let lines = table::lines(&rows, if is_terminal { table::width() } else { usize::MAX });
    writeln!(out, "{}", lines[0])?;
    rows.iter().zip(&lines[1..]).try_for_each(|(row, line)| {
        let line = if is_terminal { table::paint(line, row.state()) } else { line.clone() };
        writeln!(out, "{line}")
    })
}

/// How many problems get a sentence below the table.
const EXPLAINED: usize = 10;

/// A search of fewer pages takes about a second.
const QUIET_PAGES: usize = 25;
