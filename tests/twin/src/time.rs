//! The time of a run, which is tokio's paused clock.

use std::cell::Cell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// Begins a run on this thread.
pub(crate) fn start() {
    START.set(Some(Instant::now()));
}

/// The time since the start of the run.
pub(crate) fn now() -> Duration {
    at(Duration::ZERO).elapsed()
}

/// The instant that is `time` after the start of the run.
pub(crate) fn at(time: Duration) -> Instant {
    START.get().expect("a program is playing") + time
}

pub(crate) fn wall() -> SystemTime {
    UNIX_EPOCH + EPOCH + now()
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The wall clock at the start of a run. It is a multiple of every job's period.
pub(crate) const EPOCH: Duration = Duration::from_hours(24 * 20_000);

/// The patience of a caller who does not leave.
pub(crate) const PATIENT: Duration = seconds(600);

thread_local! {
    static START: Cell<Option<Instant>> = const { Cell::new(None) };
}
