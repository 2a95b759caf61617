//! The results of the checks, and their output.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write, stdout};

use serde_json::json;
use unicode_width::UnicodeWidthStr;

use crate::reword::reword;
use crate::table::width;
use crate::text::visible;

/// One line of the table.
#[derive(Debug)]
pub(crate) struct Finding {
    what: &'static str,
    state: State,
    text: String,
    remedy: Option<Remedy>,
}

#[derive(Debug)]
enum Remedy {
    /// The operator's choices, in prose.
    Advice(String),
    /// A command to copy, which changes only distlock's own user or tables.
    Command(String),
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
        Self { what, state: State::Right, text: reword(&text.into()), remedy: None }
    }

    pub(super) fn note(what: &'static str, text: impl Into<String>) -> Self {
        Self { what, state: State::Note, text: reword(&text.into()), remedy: None }
    }

    pub(super) fn wrong(what: &'static str, text: impl Into<String>) -> Self {
        Self { what, state: State::Wrong, text: reword(&text.into()), remedy: None }
    }

    /// A check that could not run. It is only a note, since nothing is known to be wrong.
    pub(super) fn not_checked(what: &'static str, reason: impl Display) -> Self {
        Self::note(what, format!("not checked: {reason}"))
    }

    /// Marks the finding as wrong, for a check whose reason for not running is itself a fault.
    pub(super) fn into_wrong(self) -> Self {
        Self { state: State::Wrong, ..self }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(Remedy::Advice(remedy.into())), ..self }
    }

    /// Adds `advice` on a setting of the whole server, and says where to learn how to change it.
    pub(super) fn server_setting(self, advice: &str) -> Self {
        self.remedy(format!(
            "{advice}. The server's documentation says how to change this permanently on a live \
             server"
        ))
    }

    pub(super) fn command(self, command: String) -> Self {
        Self { remedy: Some(Remedy::Command(command)), ..self }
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

    /// Formats the finding in columns. Prose wraps, but a command does not, so it can be copied.
    fn lines(&self, columns: usize) -> Vec<String> {
        let wrapped = |text| wrap(&visible(text), columns.saturating_sub(TEXT_AT).max(20));
        let remedy = match &self.remedy {
            None => Vec::new(),
            Some(Remedy::Advice(advice)) => wrapped(advice),
            // `visible` doubles backslashes, which would change what the command means.
            Some(Remedy::Command(command)) => vec![visible(command).replace(r"\\", "\\")],
        };
        let text = labelled(self.sign(), self.what, wrapped(&self.text));
        text.chain(labelled("", "to fix:", remedy)).collect()
    }
}

/// Puts `sign` and `label` before the first line, and indents the others.
fn labelled(sign: &str, label: &str, lines: Vec<String>) -> impl Iterator<Item = String> {
    let mut head = format!("{sign:<7}{label}");
    lines.into_iter().map(move |line| format!("{:TEXT_AT$}{line}", std::mem::take(&mut head)))
}

pub(super) fn print(findings: &[Finding], as_json: bool) -> io::Result<()> {
    let mut out = stdout().lock();
    let columns = if out.is_terminal() { width() } else { 100 };
    for finding in findings {
        if as_json {
            let Finding { what, text, remedy, .. } = finding;
            let remedy = remedy.as_ref().map(|(Remedy::Advice(it) | Remedy::Command(it))| it);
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
    fn prose_goes_on_below_and_a_command_stays_whole() {
        let finding = Finding::wrong("eviction", "locks may be deleted when the memory is full");
        assert_eq!(
            finding.remedy("keep the locks of a cache on another server").lines(50),
            [
                "WRONG  eviction     locks may be deleted when the",
                "                    memory is full",
                "       to fix:      keep the locks of a cache on",
                "                    another server",
            ]
        );
        let command = "redis-cli -h redis.example ACL SETUSER locks +xadd";
        let lines = Finding::wrong("rights", "missing: +xadd").command(command.into()).lines(50);
        assert_eq!(lines[1..], [format!("       to fix:      {command}")]);
    }
}
