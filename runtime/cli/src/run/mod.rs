//! `distlock run`: a command under a lock.
//!
//! Two processes stand between the shell and the command:
//!
//! ```text
//! shell ── front ── keeper ── command ── its children
//! ```
//!
//! - The **front** is the process that the user started. It shares a process group with the
//!   command, so keyboard input reaches the command and pipelines work. The shell only waits for
//!   the front, so the front stops when the command stops, and tells the keeper when the shell
//!   resumes it.
//! - The **keeper** holds the lock. It has its own process group, so Ctrl-Z does not stop it and
//!   the lock of a stopped job is still renewed. If the lock is lost, the keeper terminates the
//!   command and its descendants.
//!
//! If either process dies, even by SIGKILL, the other terminates the command. So no command keeps
//! running without its lock, unless both are killed at once.

use std::env;

use crate::args::{RunArguments, StoreArguments};

mod front;
mod job;
mod keeper;
mod lock;
mod names;
mod nested;
mod outcome;
mod processes;
mod risk;
mod signals;
mod terminal;
mod unreleased;

pub(crate) fn run(store: &StoreArguments, options: &RunArguments) -> u8 {
    if env::args_os().next().is_some_and(|name| name == names::KEEPER) {
        keeper::run(store, options)
    } else {
        front::run(options)
    }
}
