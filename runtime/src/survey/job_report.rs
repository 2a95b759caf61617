//! What a survey says of one job.

use std::fmt;
use std::time::SystemTime;

use super::report::{HolderReport, LockState, TickState};

/// The state of a [job](crate::jobs::Job). Worse states sort first, and a job has the worst that applies.
///
/// Its `Display` is the word that the page and the command show, unless the job's
/// [run has a problem](JobReport::shown_state). These words are stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum JobState {
    /// `undone`: the window of `until_done` has ended for a tick that was begun, and no run has succeeded. It is the
    /// only state that counts as a problem. It lasts until [`run_for`](crate::jobs::Job::run_for) repairs the tick, or
    /// until the store forgets the tick.
    Undone,
    /// `overdue`: the next tick was due at least ten seconds ago, nobody has begun it, and no earlier tick holds
    /// it up. The store cannot tell whether the job's instances were down, late or busy with a long run, or the
    /// job was removed.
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
    /// Sentences that explain a problem of the run, and any state but `Running` and `Idle`.
    pub explanation: Option<String>,
    /// The holder of its lock. A [forced unlock](crate::LockClient::force_unlock) of that holder stops the run.
    pub run: Option<HolderReport>,
    /// The state of the job's lock, if that is a [problem](LockState::is_problem), as when the run is frozen.
    pub run_problem: Option<LockState>,
    /// The tick that the run is for. `None` without a run, or if that tick is unknown, as for a run of release 0.4.1
    /// or earlier.
    pub run_tick: Option<SystemTime>,
    /// When the `until_done` window of [`run_tick`](Self::run_tick) ends. No later attempt begins by itself. `None` if
    /// that tick is unknown, or has no such window.
    pub repeats_until: Option<SystemTime>,
    /// Whether [`repeats_until`](Self::repeats_until) was still ahead when this report was made. `None` if
    /// [`run_tick`](Self::run_tick) is.
    pub would_repeat: Option<bool>,
    /// The newest tick that an instance has begun.
    pub last_tick: SystemTime,
    /// How far that tick has come.
    pub last_state: TickState,
    /// The instance that finished that tick, or else began it.
    pub last_by: String,
    /// The tick after that one. `None` if the schedule has none, or if release 0.4.0 has begun the last tick.
    pub next_tick: Option<SystemTime>,
    /// The ticks that are [undone](JobState::Undone), the oldest first. A run that has outlasted its window can still
    /// finish one of them.
    pub undone: Vec<SystemTime>,
}

impl JobReport {
    /// Whether the job is [undone](JobState::Undone), or its [run has a problem](Self::run_problem).
    #[must_use]
    pub fn has_problem(&self) -> bool {
        self.state.is_problem() || self.run_problem.is_some()
    }

    /// The word in the job's row on the page and in the command. It is that of the
    /// [run's problem](Self::run_problem), unless the job is undone and the run is not [stuck](LockState::is_stuck).
    #[must_use]
    pub fn shown_state(&self) -> String {
        let worse = self.run_problem.filter(|it| it.is_stuck() || !self.state.is_problem());
        worse.map_or_else(|| self.state.to_string(), |it| it.to_string())
    }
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
