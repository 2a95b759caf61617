//! A job with `until_done` on every process, and the record of its finished ticks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTimeError, UNIX_EPOCH};

use distlock::jobs::Tick;
use distlock::{LockClient, LockKey};
use tokio::time::sleep;

use crate::clock::{self, Moment};
use crate::report::{Call, Poll, Report, What};
use crate::work::Tell;

/// The finished ticks, in seconds since 1970, each with the times at which a run of it has finished.
#[derive(Debug, Default)]
pub(crate) struct Ticks(BTreeMap<u64, Vec<Moment>>);

/// Runs the job until `locks` is shut down. Its reports all belong to `call`.
pub(crate) async fn serve(locks: LockClient, call: Call, to: Arc<dyn Tell>) {
    let job = locks.job(LockKey::literal(KEY)).every(Duration::from_secs(1)).until_done(WINDOW);
    // The job ends if the process starts while its permissions are revoked.
    while job.clone().run(|tick| work(tick, call, Arc::clone(&to))).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
}

/// Whether `key` is a mark of a tick, which is meant to outlast the drill.
pub(crate) fn is_of_a_tick(key: &str) -> bool {
    key.strip_prefix(KEY).is_some_and(|rest| rest.starts_with(':'))
}

async fn work(tick: Tick, call: Call, to: Arc<dyn Tell>) -> Result<(), SystemTimeError> {
    let what = What::Finished(tick.instant().duration_since(UNIX_EPOCH)?.as_secs());
    sleep(WORK).await;
    let at = clock::now();
    to.tell(&Report { call, key: 0, at, poll: Poll { begun: at, stalled: 0, valid: true }, what });
    Ok(())
}

impl Ticks {
    pub(crate) fn note(&mut self, tick: u64, at: Moment) {
        self.0.entry(tick).or_default().push(at);
    }

    /// How many ticks have finished, and how many of them more than once.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.0.len(), self.0.values().filter(|runs| runs.len() > 1).count())
    }

    /// The ticks that never finished, although a later one finished before `end`.
    ///
    /// A job that may not store its schedule begins with a tick whose window is about to end. So the first
    /// [`WINDOW`] of ticks is left out.
    pub(crate) fn skipped(&self, end: Moment) -> Vec<u64> {
        let first = self.0.keys().next().map_or(0, |first| first + WINDOW.as_secs());
        let last = self.0.iter().rfind(|(_, runs)| runs[0] < end).map_or(0, |(tick, _)| *tick);
        (first..last).filter(|tick| !self.0.contains_key(tick)).collect()
    }
}

const KEY: &str = "drill:job";

/// Much longer than any fault, and the recovery from it.
const WINDOW: Duration = Duration::from_secs(40);

/// Long enough for some faults to strike a run, and short enough to catch up after them.
const WORK: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tick_that_never_finishes_is_found() {
        let mut ticks = Ticks::default();
        (0..100).filter(|tick| *tick != 70).for_each(|tick| ticks.note(tick, tick));

        assert_eq!(ticks.skipped(Moment::MAX), [70]);
        assert_eq!(ticks.skipped(70), [0_u64; 0]);
    }
}
