//! The program around a client: its threads, runtimes, forks and end.

mod begun_work;
mod blocking;
mod cancelled_on_quorum;
#[cfg(unix)]
mod forks;
mod leader_at_shutdown;
mod misuse;
pub(crate) mod processes;
mod program_end;
mod runtime_end;
mod runtimes;
#[cfg(unix)]
mod service_ends;
mod serving;
mod shutdown;
mod thread_end;
