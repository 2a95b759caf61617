//! What a client does besides its callers: renewals, contention, releases in the background.
//!
//! Callers change the shared [`State`] under one short mutex and go on; the driver does what
//! follows from it. On Redis it runs on a thread of its own, so that user code that blocks every
//! worker of its runtime cannot starve it. On the memory store there is one on each runtime that
//! changes something, which ends with the last piece of work, so that paused time works and a
//! runtime that is not polled any more holds nothing up.

mod background_release;
#[cfg(feature = "blocking")]
mod blocking;
mod channel;
mod core;
mod extension;
mod home;
mod jobs;
mod overview;
mod renewals;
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
