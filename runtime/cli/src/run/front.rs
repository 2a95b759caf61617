//! The process that the user has started. It passes on what happens to it, and stops and ends as the command does.

use std::env;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};

use nix::sys::signal::{SigSet, Signal, kill, killpg, raise};
use nix::unistd::{Pid, getpgrp};

use super::job::kill_all;
use super::outcome::{Outcome, StatusFile};
use super::signals::{self, NOTICE, STOPPED, stopping};
use super::terminal::Terminal;
use super::{keeper, processes};
use crate::args::RunArguments;
use crate::exit;
use crate::say::say;

/// How far the keeper has come, as its notices say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    /// It has the lock, and may start the command.
    Starting,
    Running,
    /// The command has ended, but not all that it has started.
    Ended,
}

pub(super) fn stand(options: &RunArguments) -> u8 {
    let terminal = Terminal::remember();
    // Before there is a keeper, so that no signal is missed.
    let started = signals::listen().and_then(|signals| Ok((signals, start_keeper()?)));
    let (mut signals, mut keeper) = match started {
        Ok(started) => started,
        Err(error) => {
            say(format_args!("cannot start: {error}"));
            return exit::FAILED;
        }
    };
    let id = Pid::from_raw(keeper.id().cast_signed());
    let mut stage = Stage::Waiting;
    let mut is_interrupted = false;
    for received in signals::each(&mut signals) {
        match received.signal {
            Signal::SIGCHLD => {
                if let Ok(Some(status)) = keeper.try_wait() {
                    let code = end(status, options);
                    if let Some(terminal) = terminal.filter(|_| code >= exit::LOST) {
                        terminal.restore();
                    }
                    if is_interrupted && code == exit::BY_SIGNAL + 2 {
                        // A shell leaves its loop only if the program that was interrupted says so in this way.
                        let _ =
                            signal_hook::low_level::emulate_default_handler(Signal::SIGINT as i32);
                    }
                    return code;
                }
            }
            NOTICE if received.sender == Some(id) => stage = next(stage, id),
            STOPPED if received.sender == Some(id) => stop(id),
            NOTICE | STOPPED | Signal::SIGCONT => {}
            signal => {
                let is_typed = received.is_ending() && received.has_reached_the_command();
                is_interrupted |= is_typed && signal == Signal::SIGINT;
                match stage {
                    Stage::Running | Stage::Ended if is_typed => {}
                    // The command is just being started: if it is not there yet, it must not be. Twice the signal would
                    // be wrong, too, so the keeper does not pass this on.
                    Stage::Starting if is_typed => drop(kill(id, NOTICE)),
                    _ => drop(kill(id, signal)),
                }
            }
        }
    }
    exit::FAILED
}

/// The next stage, once the keeper has given notice.
fn next(stage: Stage, keeper: Pid) -> Stage {
    match stage {
        Stage::Waiting => {
            // Ctrl-Z reaches the command, too. That may first put the terminal in order, or not stop at all. If this
            // process stopped at once, the shell's `fg` could come before the command has stopped, and nobody would let
            // that go on.
            let _ = stopping().thread_block();
            // What has come before went to the keeper, and it sees that first. While this process is stopped, it
            // cannot answer, and so nothing is started.
            let _ = kill(keeper, NOTICE);
            Stage::Starting
        }
        Stage::Starting => {
            if signals::is_pending(Signal::SIGTSTP) {
                repeat_ctrl_z(keeper);
            }
            Stage::Running
        }
        Stage::Running | Stage::Ended => {
            let _ = stopping().thread_unblock();
            Stage::Ended
        }
    }
}

/// Ctrl-Z may have been typed before the command could get it. A command with a handler does not get it again: if it
/// has got it already, it would stop a second time, right after `fg`. If it has not, the key must be typed again.
fn repeat_ctrl_z(keeper: Pid) {
    let job = processes::below(&processes::all(), |one| one.parent == keeper);
    if !job.iter().any(|one| signals::is_caught_by(one.id, Signal::SIGTSTP)) {
        let _ = killpg(getpgrp(), Signal::SIGTSTP);
    }
}

/// Stops with the command, until the shell lets both go on. The keeper hears of that, since a command with a process
/// group of its own, such as an interactive shell, goes on only by it.
fn stop(keeper: Pid) {
    let processes = processes::all();
    let mut commands = processes.iter().filter(|one| one.parent == keeper);
    if signals::is_pending(Signal::SIGTSTP) {
        if commands.any(|one| one.is_stopped || processes::is_held_by_child(one.id)) {
            // By this signal a shell knows that Ctrl-Z was typed, and leaves its loop.
            let typed = SigSet::from(Signal::SIGTSTP);
            let _ = typed.thread_unblock();
            let _ = typed.thread_block();
        }
    } else if commands.any(|one| one.is_stopped) {
        // If none is stopped, the whole job was, and goes on already.
        let _ = raise(Signal::SIGSTOP);
    }
    let _ = kill(keeper, Signal::SIGCONT);
}

fn start_keeper() -> io::Result<Child> {
    // If the keeper is killed, all that it has started comes to us.
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_child_subreaper(true)?;
    // By this name the program is found even if an update has replaced it.
    let program =
        if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { env::current_exe()? };
    let mut command = Command::new(program);
    command
        .arg0(keeper::NAME)
        .args(env::args_os().skip(1))
        .env(keeper::FRONT, std::process::id().to_string())
        .process_group(0);
    // Stopped on its way into its own group, the keeper would never run.
    let _ = stopping().thread_block();
    let started = command.spawn();
    let _ = stopping().thread_unblock();
    started
}

/// The exit code, once the keeper has ended.
fn end(status: ExitStatus, options: &RunArguments) -> u8 {
    if let Some(code) = status.code() {
        return u8::try_from(code).unwrap_or(exit::FAILED);
    }
    let left = || processes::below(&processes::all(), |one| one.parent == Pid::this());
    kill_all(left, |_| ());
    let signal = status.signal().unwrap_or_default();
    say(format_args!(
        "the process that held the lock was killed by signal {signal}: the command was stopped"
    ));
    if let Ok(mut file) = StatusFile::create(options.status.as_deref()) {
        file.write(Outcome::Lost);
    }
    Outcome::Lost.code(exit::BUSY)
}
