//! The outcome of a run, as an exit code and as a status line for scripts.

use std::fmt;
use std::fs::File;
use std::io::Write;
use std::path::Path;

use nix::sys::signal::Signal;

use crate::exit;
use crate::say::say;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The command ended by itself.
    Exited(u8),
    /// A signal ended the command. It is a number, since `Signal` lacks the real-time signals.
    Killed(i32),
    /// Somebody else has the lock.
    Busy,
    /// A signal came before the command was started.
    Interrupted(Signal),
    /// The lock was lost, and the command stopped.
    Lost,
    /// The store was unreachable or refused the request.
    Failed,
    /// The command cannot be run.
    NotExecutable,
    NotFound,
}

impl Outcome {
    /// `busy` is the code for a lock that somebody else has.
    pub(super) fn code(self, busy: u8) -> u8 {
        let by_signal = |signal: i32| exit::BY_SIGNAL + u8::try_from(signal).unwrap_or_default();
        match self {
            Self::Exited(code) => code,
            Self::Killed(signal) => by_signal(signal),
            Self::Interrupted(signal) => by_signal(signal as i32),
            Self::Busy => busy,
            Self::Lost => exit::LOST,
            Self::Failed => exit::FAILED,
            Self::NotExecutable => exit::NOT_EXECUTABLE,
            Self::NotFound => exit::NOT_FOUND,
        }
    }
}

/// The line that `--status` writes. Its wording is stable across releases.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exited {code}"),
            Self::Killed(signal) => write!(f, "killed {signal}"),
            Self::Busy => f.write_str("busy"),
            Self::Interrupted(signal) => write!(f, "interrupted {}", *signal as i32),
            Self::Lost => f.write_str("lost"),
            Self::Failed => f.write_str("failed"),
            Self::NotExecutable => f.write_str("not-executable"),
            Self::NotFound => f.write_str("not-found"),
        }
    }
}

/// The `--status` file. It is truncated at the start, since an earlier run's line would mislead.
#[derive(Debug, Default)]
pub(super) struct StatusFile(Option<File>);

impl StatusFile {
    pub(super) fn create(path: Option<&Path>) -> Result<Self, String> {
        let Some(path) = path else { return Ok(Self(None)) };
        match File::create(path) {
            Ok(file) => Ok(Self(Some(file))),
            Err(error) => Err(format!("cannot write the status to {}: {error}", path.display())),
        }
    }

    pub(super) fn write(&mut self, outcome: Outcome) {
        if let Some(Err(error)) = self.0.as_mut().map(|file| writeln!(file, "{outcome}")) {
            say(format_args!("cannot write the status: {error}"));
        }
    }
}
