//! What a survey says of one job.

use std::fmt;
use std::time::SystemTime;

use super::report::{HolderReport, TickState};

/// The state of a [job](crate::jobs::Job). Worse states sort first, and a job has the worst that applies.
///
/// Its `Display` is the word that the page and the command show. These words are stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum JobState {
    /// `undone`: the window of `until_done` has ended for a tick that was begun, and no run has succeeded. It is the
    /// only state that counts as a problem. It lasts until [`run_for`](crate::jobs::Job::run_for) repairs the tick, or
    /// until the store forgets the tick.
    Undone,
    /// `overdue`: the next tick was due at least ten seconds ago, nobody has begun it, and no earlier tick holds
    /// it up. The store cannot tell whether the job's instances were down or late, or the job was removed.
    Overdue,
    /// `unfinished`: no run is in progress, and a tick with `until_done` waits for another attempt.
    Unfinished,
    /// `running`: the job's lock is held.
    Running,
    /// `idle`: none of the above.
    Idle,
}

/// One job. It is known from its first tick until the store forgets its last one, whether or not an instance is up.
///
/// A job whose ticks were all begun by release 0.4.0 or earlier is not known. Its keys appear as resting locks.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JobReport {
    /// The full key, namespace included.
    pub key: String,
    /// Its state.
    pub state: JobState,
    /// A sentence that explains any state but `Running` and `Idle`.
    pub explanation: Option<String>,
    /// The holder of its lock. A [forced unlock](crate::LockClient::force_unlock) of that holder stops the run.
    pub run: Option<HolderReport>,
    /// Whether the tick could run again if its run were stopped now. `None` if release 0.4.0 has begun that tick.
    pub would_repeat: Option<bool>,
    /// The newest tick that an instance has begun.
    pub last_tick: SystemTime,
    /// How far that tick has come.
    pub last_state: TickState,
    /// The instance that finished that tick, or else began it.
    pub last_by: String,
    /// The tick after that one. `None` if the schedule has none, or if release 0.4.0 has begun the last tick.
    pub next_tick: Option<SystemTime>,
    /// The ticks that are [undone](JobState::Undone), the oldest first.
    pub undone: Vec<SystemTime>,
}

impl JobState {
    /// Whether an operator must act.
    ///
    /// ```
    /// use distlock::survey::JobState;
    ///
    /// assert!(JobState::Undone.is_problem() && !JobState::Overdue.is_problem());
    /// ```
    #[must_use]
    pub fn is_problem(self) -> bool {
        self == Self::Undone
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Undone => "undone",
            Self::Overdue => "overdue",
            Self::Unfinished => "unfinished",
            Self::Running => "running",
            Self::Idle => "idle",
        })
    }
}
