//! The child's side of the protocol with its parent: it announces that it is ready, waits for `go`,
//! and reports its results. Each report is a line with a name and numbers, parsed in `child`.

use std::io::{self, BufRead, Write};

/// Announces that the child is ready, and blocks until the parent sends `go`.
pub(crate) fn ready() {
    say(READY);
    await_word();
}

/// Blocks until the parent sends a line.
pub(crate) fn await_word() {
    let mut line = String::new();
    let read = io::stdin().lock().read_line(&mut line).unwrap_or(0);
    // The parent is gone.
    if read == 0 {
        std::process::exit(1);
    }
}

/// Reports one row of numbers.
pub(crate) fn report(name: &str, values: &[f64]) {
    let mut row = name.to_owned();
    for value in values {
        row.push(' ');
        row.push_str(&value.to_string());
    }
    say(&row);
}

/// Reports `done` and exits, without waiting for the background tasks of contestants.
pub(crate) fn done() -> ! {
    say(DONE);
    std::process::exit(0)
}

fn say(line: &str) {
    let mut out = io::stdout().lock();
    let said = writeln!(out, "{line}").and_then(|()| out.flush());
    if said.is_err() {
        std::process::exit(1);
    }
}

pub(crate) const READY: &str = "ready";
pub(crate) const DONE: &str = "done";
