//! The driver does a client's background work: renewing, contending and releasing.
//!
//! Callers change the shared [`State`] under one briefly held mutex, and the driver does the
//! resulting work. On Redis it runs on its own thread, so that user code cannot starve it by
//! blocking every worker of a runtime. On the memory store, each runtime that changes the state
//! gets a driver, which exits when no work is left. That way paused time works, and a runtime that
//! is no longer polled holds nothing up.

mod background_release;
#[cfg(feature = "blocking")]
mod blocking;
mod callers;
mod channel;
mod core;
mod extension;
mod home;
mod jobs;
mod overview;
mod renewals;
mod roll_call;
mod run;
mod state;
#[cfg(feature = "blocking")]
mod thread;
mod turn;
pub(crate) mod watchdog;
mod window;

pub(crate) use self::background_release::found_gone;
pub(crate) use self::core::{Core, Tuning};
pub(crate) use self::state::State;
