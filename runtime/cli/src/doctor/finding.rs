//! The results of the checks, and their output.

use std::io::{self, IsTerminal, Write, stdout};

use serde_json::json;
use unicode_width::UnicodeWidthStr;

use crate::table::width;
use crate::text::visible;

/// One line of the table.
#[derive(Debug)]
pub(crate) struct Finding {
    what: &'static str,
    state: State,
    text: String,
    /// A command or instruction that fixes the problem.
    remedy: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Right,
    /// For information only.
    Note,
    Wrong,
}

impl Finding {
    pub(super) fn right(what: &'static str, text: impl Into<String>) -> Self {
        Self { what, state: State::Right, text: text.into(), remedy: None }
    }

    pub(super) fn note(what: &'static str, text: impl Into<String>) -> Self {
        Self { what, state: State::Note, text: text.into(), remedy: None }
    }

    pub(super) fn wrong(what: &'static str, text: impl Into<String>) -> Self {
        Self { what, state: State::Wrong, text: text.into(), remedy: None }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    pub(super) fn is_wrong(&self) -> bool {
        self.state == State::Wrong
    }

    fn sign(&self) -> &'static str {
        match self.state {
            State::Right => "ok",
            State::Note => "note",
            State::Wrong => "WRONG",
        }
    }

    /// Formats the finding in columns. The text wraps, but the remedy does not, so it can be
    /// copied.
    fn lines(&self, columns: usize) -> Vec<String> {
        let mut lines = wrap(&visible(&self.text), columns.saturating_sub(TEXT_AT).max(20));
        let first = format!("{:<7}{:<13}{}", self.sign(), self.what, lines.remove(0));
        let rest = lines.into_iter().map(|line| format!("{:TEXT_AT$}{line}", ""));
        let remedy =
            self.remedy.iter().map(|remedy| format!("{:7}to fix:      {}", "", visible(remedy)));
        std::iter::once(first).chain(rest).chain(remedy).collect()
    }
}

pub(super) fn print(findings: &[Finding], as_json: bool) -> io::Result<()> {
    let mut out = stdout().lock();
    let columns = if out.is_terminal() { width() } else { 100 };
    for finding in findings {
        if as_json {
            let Finding { what, text, remedy, .. } = finding;
            let sign = finding.sign().to_lowercase();
            let line = json!({ "what": what, "state": sign, "text": text, "mend": remedy });
            writeln!(out, "{line}")?;
        } else {
            finding.lines(columns).iter().try_for_each(|line| writeln!(out, "{line}"))?;
        }
    }
    Ok(())
}

/// Wraps `text` between words to a width of `columns`.
fn wrap(text: &str, columns: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let line = lines.last_mut().expect("there is one");
        if line.is_empty() {
            line.push_str(word);
        } else if line.width() + 1 + word.width() <= columns {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

/// The column at which the text starts, after the state and the name.
const TEXT_AT: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_goes_on_below_and_the_remedy_stays_whole() {
        let finding = Finding::wrong("eviction", "locks may be deleted when the memory is full");
        let lines = finding.remedy("redis-cli CONFIG SET maxmemory-policy noeviction").lines(50);
        assert_eq!(
            lines,
            [
                "WRONG  eviction     locks may be deleted when the",
                "                    memory is full",
                "       to fix:      redis-cli CONFIG SET maxmemory-policy noeviction",
            ]
        );
    }
}
