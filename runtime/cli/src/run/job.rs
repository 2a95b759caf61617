//! The command and its descendants.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::mem;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg, raise};
use nix::unistd::{Pid, getpgid, getsid};
use rustix::io::retry_on_intr;
use rustix::process::{WaitOptions, WaitStatus, wait};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::outcome::Outcome;
use super::processes::{self, Process};
use super::signals::stopping;
use super::{names, terminal};
use crate::say::say;

/// The processes that run under the lock: the command and its descendants, including orphans.
/// Orphans in another session, such as daemons, are excluded.
#[derive(Debug)]
pub(super) struct Job {
    command: Pid,
    end: Option<Outcome>,
    is_stopped: bool,
    /// Whether the command has stopped since the last call of `has_stopped_again`.
    is_newly_stopped: bool,
}

impl Job {
    /// Starts the command in the process group of `front`. A variable without a value is removed.
    pub(super) async fn start(
        words: &[OsString],
        variables: BTreeMap<&str, Option<String>>,
        front: Pid,
    ) -> Result<Self, Outcome> {
        let Some((program, arguments)) = words.split_first() else { return Err(Outcome::NotFound) };
        // This fails if the front has died.
        let Ok(group) = getpgid(Some(front)) else {
            return Err(Outcome::Interrupted(Signal::SIGKILL));
        };
        let mut command = Command::new(program);
        command.args(arguments).env_remove(names::FRONT).process_group(group.as_raw());
        for (name, value) in variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        match spawn(command).await {
            Ok(child) => {
                let command = Pid::from_raw(child.id().cast_signed());
                Ok(Self { command, end: None, is_stopped: false, is_newly_stopped: false })
            }
            Err(error) => {
                say(format_args!("cannot run {}: {error}", program.display()));
                let is_missing = error.kind() == ErrorKind::NotFound;
                Err(if is_missing { Outcome::NotFound } else { Outcome::NotExecutable })
            }
        }
    }

    /// The command's outcome, once all processes of the job have exited.
    pub(super) fn end(&self) -> Option<Outcome> {
        self.end.filter(|_| self.members().is_empty())
    }

    /// Whether the command itself has exited. Its descendants may still run.
    pub(super) fn has_command_ended(&self) -> bool {
        self.end.is_some()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Whether the command has stopped since the last call.
    pub(super) fn has_stopped_again(&mut self) -> bool {
        mem::take(&mut self.is_newly_stopped)
    }

    /// Whether the command is blocked on a stopped child, so that it can neither run nor stop.
    pub(super) fn is_blocked(&self) -> bool {
        processes::is_blocked_by_child(self.command)
    }

    /// Collects the status changes of all children, without blocking.
    pub(super) fn reap(&mut self) {
        while let Some((child, status)) = next_change() {
            self.note(child, status);
        }
    }

    fn note(&mut self, child: Pid, status: WaitStatus) {
        if child != self.command {
            return;
        }
        if let Some(code) = status.exit_status() {
            self.end = Some(Outcome::Exited(u8::try_from(code).unwrap_or(u8::MAX)));
        } else if let Some(signal) = status.terminating_signal() {
            self.end = Some(Outcome::Killed(signal));
        } else {
            (self.is_stopped, self.is_newly_stopped) = (status.stopped(), status.stopped());
        }
    }

    /// Sends a signal to all processes of the job.
    pub(super) fn signal(&self, signal: Signal) {
        processes::signal(&self.members(), signal);
    }

    /// Kills all processes of the job, and waits until they are dead.
    pub(super) fn kill(&mut self) {
        let command = self.command;
        kill_all(|| members(command), |child, status| self.note(child, status));
    }

    /// Sends SIGHUP to the stopped processes that the command left behind, as the kernel does for
    /// an orphaned process group. The kernel does not do so here, since the keeper could still
    /// resume them.
    pub(super) fn hang_up_stopped(&self) {
        let stopped: Vec<_> = self.members().into_iter().filter(|one| one.is_stopped).collect();
        processes::signal(&stopped, Signal::SIGHUP);
        processes::signal(&stopped, Signal::SIGCONT);
    }

    /// Resumes the stopped command, in the foreground if the front is there. An interactive shell
    /// has its own process group, which the outer shell does not know.
    pub(super) fn resume(&self, front: Pid) {
        if let (Ok(group), Ok(fronts)) = (getpgid(Some(self.command)), getpgid(Some(front))) {
            terminal::pass(fronts, group);
            let _ = killpg(group, Signal::SIGCONT);
        }
    }

    fn members(&self) -> Vec<Process> {
        members(self.command)
    }
}

/// Spawns the command on another thread. Spawning blocks until `exec`, and the lock must be renewed
/// meanwhile.
async fn spawn(mut command: Command) -> io::Result<Child> {
    let mut starting = spawn_blocking(move || {
        // Unblock the stop signals, or the command would inherit the keeper's mask. SIGCONT first
        // discards any that is pending from before the keeper had its own process group.
        let _ = raise(Signal::SIGCONT);
        let _ = stopping().thread_unblock();
        let started = command.spawn();
        let _ = stopping().thread_block();
        started
    });
    loop {
        if let Ok(started) = timeout(SPAWN_TIMEOUT, &mut starting).await {
            return started?;
        }
        // Ctrl-Z may have stopped the child before `exec`. Resume it: the front got the signal too,
        // and may resend it.
        let is_stopped = |one: &Process| one.parent == Pid::this() && one.is_stopped;
        let stopped: Vec<_> = processes::all().into_iter().filter(is_stopped).collect();
        processes::signal(&stopped, Signal::SIGCONT);
    }
}

/// The processes of the job. All descend from this process, which adopts orphans as a subreaper.
fn members(command: Pid) -> Vec<Process> {
    let session = getsid(None);
    processes::with_descendants(&processes::all(), |one| {
        one.parent == Pid::this() && (one.id == command || getsid(Some(one.id)) == session)
    })
}

/// Kills the processes that `left` returns until none remain. Passes our children's statuses to
/// `note`.
pub(super) fn kill_all(left: impl Fn() -> Vec<Process>, mut note: impl FnMut(Pid, WaitStatus)) {
    loop {
        let processes = left();
        if processes.is_empty() {
            return;
        }
        processes::signal(&processes, Signal::SIGKILL);
        thread::sleep(Duration::from_millis(2));
        while let Some((child, status)) = next_change() {
            note(child, status);
        }
    }
}

/// The next pending status change of a child: exited, stopped or continued.
fn next_change() -> Option<(Pid, WaitStatus)> {
    let looking = WaitOptions::NOHANG | WaitOptions::UNTRACED | WaitOptions::CONTINUED;
    // nix's `waitpid` would reap a child that a real-time signal killed, and return only an error.
    let (child, status) = retry_on_intr(|| wait(looking)).ok()??;
    Some((Pid::from_raw(child.as_raw_nonzero().get()), status))
}

/// Longer than a spawn takes, unless the child is stopped.
const SPAWN_TIMEOUT: Duration = Duration::from_millis(100);
