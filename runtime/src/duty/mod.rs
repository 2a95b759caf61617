//! Duties that the instances of a service share: to lead, and to run a job at each tick.
//!
//! Both are loops around ordinary locks, and keep nothing else in the store.

pub use self::job::{Job, Tick, TickOutcome};
pub use self::leader::{Leader, LeaderState, LeaderWatch, Term};
pub use self::work::WorkOutput;

mod job;
mod leader;
mod refusals;
mod work;
mod worker;
