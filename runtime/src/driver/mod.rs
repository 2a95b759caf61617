//! The driver does a client's background work: renewing, contending and releasing.
//!
//! It takes that work from the client's [`LockTable`](crate::state::LockTable). On Redis it runs on
//! its own thread, so that user code cannot starve it by blocking every worker of a runtime. On the
//! memory store, each runtime that updates the table gets a driver, which exits when no work is
//! left. That way paused time works, and a runtime that is no longer polled holds nothing up.

#[cfg(feature = "blocking")]
mod blocking;
mod channel;
mod dispatcher;
mod due_work;
mod renewals;
pub(crate) mod roll_call;
mod run;
mod window;

#[cfg(feature = "blocking")]
pub(crate) use self::blocking::block_on;
pub(crate) use self::run::start;
