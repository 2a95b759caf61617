//! Finding the lock that is stuck: one judgement of each lock's state, which the page for operators
//! and the command `distlock` show.
//!
//! [`LockClient::survey`](crate::LockClient::survey) begins a [`Survey`], to be made once or followed
//! by a [`Monitor`]. Both give an [`Overview`] with a [`LockReport`] for each lock. See
//! [operating](crate::guide::operating) for the states, and for what each store can tell.

mod begin;
mod claim;
mod judge;
mod known;
mod known_holder;
mod monitor;
mod once;
mod overview;
mod report;
mod source;

pub use self::begin::Survey;
pub use self::monitor::Monitor;
pub use self::overview::{Order, Overview, Trouble};
pub use self::report::{Count, HolderReport, LockReport, LockState, WaiterReport};
