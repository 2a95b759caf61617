//! The clock that the check shares with its workers, and waiting by that clock.

use std::thread::sleep;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// A reading of the machine's monotonic clock. Unlike an `Instant`, it can go to another process.
pub(crate) type Moment = Duration;

pub(crate) fn now() -> Moment {
    clock_gettime(ClockId::Monotonic).try_into().expect("this clock is never negative")
}

pub(crate) const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub(crate) fn sleep_until(moment: Moment) {
    sleep(moment.saturating_sub(now()));
}

/// Waits until `condition` holds, and panics with `what` if that takes too long for any machine.
#[track_caller]
pub(crate) fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(holds_within(PATIENCE, condition), "not within {PATIENCE:?}: {what}");
}

/// Like [`until`], for a search: returns what it has found.
#[track_caller]
pub(crate) fn found<T>(what: &str, mut search: impl FnMut() -> Option<T>) -> T {
    let mut value = None;
    until(what, || {
        value = search();
        value.is_some()
    });
    value.expect("the condition held")
}

/// Waits until `condition` holds, for at most `limit`. It polls far less often than the kit's
/// `eventually_blocking`, because many conditions here start a process.
#[must_use]
pub(crate) fn holds_within(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = now() + limit;
    while !condition() {
        if now() > deadline {
            return false;
        }
        sleep(Duration::from_millis(200));
    }
    true
}

const PATIENCE: Duration = seconds(120);
