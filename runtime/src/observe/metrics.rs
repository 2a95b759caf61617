//! What is counted for operators, and how it is called.
//!
//! The labels are the lock's name, never its key, and a few fixed words: so
//! there are as many series as there are locks in the code. Nothing here is called under a mutex: a
//! recorder is code of the user's.

use std::time::Duration;

use super::name::Name;
use super::recorders::{
    count, describe_count, describe_gauge, describe_time, describe_time_gauge, set, time,
};

/// The present state of all locks of one name.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gauges {
    pub(super) held: usize,
    pub(super) waiting: usize,
    pub(super) oldest_hold: Duration,
    pub(super) usual_hold: Option<Duration>,
}

/// Whether anything is counted.
pub(super) const ARE_ON: bool = true;

/// A call for a lock ended.
pub(super) fn ended(name: &Name, outcome: &'static str) {
    count(ACQUIRES, &labels(name, "outcome", outcome), 1);
}

/// A call got its lock.
pub(super) fn waited(name: &Name, waited: Duration) {
    time(WAIT, &[("lock", name.clone())], waited);
}

/// A call has its lock no more.
pub(super) fn held(name: &Name, held: Duration) {
    time(HOLD, &[("lock", name.clone())], held);
}

/// A lock ended before the work under it.
pub(super) fn lost(name: &Name, cause: &'static str) {
    count(LOST, &labels(name, "cause", cause), 1);
}

/// So many renewals were answered, and so many were not, since this was called last.
pub(super) fn renewals(name: &Name, renewed: u64, failed: u64) {
    count(RENEWALS, &labels(name, "outcome", "renewed"), renewed);
    count(RENEWALS, &labels(name, "outcome", "failed"), failed);
}

/// A release failed. Of which lock is for the traces to say: it is the store that is in trouble.
pub(super) fn release_failed(cause: &'static str) {
    count(FAILED_RELEASES, &[("cause", Name::Static(cause))], 1);
}

/// Records the present state of the locks of one name.
pub(super) fn gauges(name: &Name, gauges: &Gauges) {
    let labels = [("lock", name.clone())];
    set(HELD, &labels, gauges.held as f64);
    set(WAITING, &labels, gauges.waiting as f64);
    set(OLDEST_HOLD, &labels, gauges.oldest_hold.as_secs_f64());
    if let Some(usual) = gauges.usual_hold {
        set(USUAL_HOLD, &labels, usual.as_secs_f64());
    }
}

/// Sees to it that each counter of a name is there before its first event.
pub(super) fn touch(name: &Name) {
    for outcome in OUTCOMES {
        count(ACQUIRES, &labels(name, "outcome", outcome), 0);
    }
    for cause in CAUSES_OF_LOSS {
        count(LOST, &labels(name, "cause", cause), 0);
    }
}

/// As [`touch`], for the counters without a name.
pub(super) fn touch_releases() {
    for cause in CAUSES_OF_FAILED_RELEASES {
        count(FAILED_RELEASES, &[("cause", Name::Static(cause))], 0);
    }
}

/// Tells the recorder what the metrics mean.
pub(crate) fn describe() {
    describe_count(ACQUIRES, "Calls for a lock, by how they ended");
    describe_time(WAIT, "How long calls waited that got their lock");
    describe_time(HOLD, "How long calls had their lock");
    describe_count(LOST, "Locks that ended before the work under them, by cause");
    describe_count(FAILED_RELEASES, "Releases without an answer, or of a lock that was gone");
    describe_count(RENEWALS, "Renewals of held locks, by whether the store confirmed them");
    describe_gauge(HELD, "Locks that are held now");
    describe_gauge(WAITING, "Calls that stand in a queue now");
    describe_time_gauge(OLDEST_HOLD, "For how long the oldest hold has lasted by now");
    describe_time_gauge(USUAL_HOLD, "How long a hold lasts as a rule");
}

fn labels(name: &Name, label: &'static str, word: &'static str) -> [(&'static str, Name); 2] {
    [("lock", name.clone()), (label, Name::Static(word))]
}

const ACQUIRES: &str = "distlock_acquires_total";
const FAILED_RELEASES: &str = "distlock_failed_releases_total";
const HELD: &str = "distlock_held";
const HOLD: &str = "distlock_hold_seconds";
const LOST: &str = "distlock_lost_total";
const OLDEST_HOLD: &str = "distlock_oldest_hold_seconds";
const RENEWALS: &str = "distlock_renewals_total";
const USUAL_HOLD: &str = "distlock_usual_hold_seconds";
const WAIT: &str = "distlock_wait_seconds";
const WAITING: &str = "distlock_waiting";

/// All that [`Attempt`](super::attempt::Attempt) counts.
const OUTCOMES: [&str; 15] = [
    "acquired",
    "backend",
    "busy",
    "cancelled",
    "config",
    "foreign_value",
    "hold_limit",
    "invalid_key",
    "lost",
    "not_installed",
    "queue_full",
    "reentrant",
    "shut_down",
    "timeout",
    "unlocked",
];

const CAUSES_OF_LOSS: [&str; 4] = ["expired", "max_hold", "shut_down", "taken"];

const CAUSES_OF_FAILED_RELEASES: [&str; 2] = ["gone", "unanswered"];
