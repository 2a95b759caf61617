//! `distlock ls`: which locks are held, and which of them have a problem.

use std::io::{self, IsTerminal, Write, stderr, stdout};

use distlock::LockClient;
use distlock::survey::LockReport;

use crate::args::ListArguments;
use crate::pattern::Pattern;
use crate::say::{say, written};
use crate::text::visible;
use crate::{json, table};

pub(crate) async fn list(locks: &LockClient, arguments: &ListArguments) -> Result<u8, String> {
    let pattern = Pattern(&arguments.prefix);
    let survey = locks.survey(pattern.prefix()).observe(arguments.observe.time());
    let mut overview = survey.once().await.map_err(|error| error.to_string())?;
    overview.locks.retain(|lock| pattern.matches(&lock.key));
    if arguments.json {
        overview.locks.sort_by(|one, other| one.key.cmp(&other.key));
        written(overview.locks.iter().flat_map(json::listed).try_for_each(|it| json::print(&it)))?;
        return Ok(0);
    }
    if !overview.locks.is_empty() {
        written(print(&overview.locks))?;
    } else if stderr().is_terminal() {
        say(format_args!("no such lock is held in {}", locks.address()));
    }
    // Apart from the table, which people pass on to other programs.
    let problems = overview.locks.iter().filter(|lock| lock.state.is_problem());
    for lock in problems.take(EXPLAINED) {
        let explanation = lock.explanation.as_deref().unwrap_or_default();
        say(visible(&format!("{}: {explanation}", lock.key)));
    }
    overview.notes.iter().for_each(say);
    Ok(0)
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
