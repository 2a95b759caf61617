//! The program around a client: its threads, runtimes, forks and end.

mod blocking;
#[cfg(unix)]
mod forks;
mod no_driver;
pub(crate) mod processes;
mod program_end;
mod runtimes;
#[cfg(unix)]
mod service_ends;
mod shutdown;
