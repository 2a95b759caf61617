//! The last locks that a client lost, and the last calls that timed out: for the page for operators.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::Lock;
use crate::error::{LockError, LockErrorKind};
use crate::options::Settings;
use crate::protocol::hold::Loss;
use crate::util::clock::{Clock, Timestamp};
use crate::util::mutex::Mutex;

/// The last failures of a client.
#[derive(Debug)]
pub(crate) struct Recent {
    clock: Clock,
    failures: Mutex<Failures>,
}

/// Failures, newest last. Two lists, so that a busy lock's many timeouts cannot evict the losses.
#[derive(Debug, Default)]
struct Failures {
    lost: VecDeque<Failure>,
    timed_out: VecDeque<Failure>,
}

/// One or more failures of one key.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) key: Arc<str>,
    /// The cause of the latest failure.
    pub(crate) cause: Cause,
    pub(crate) times: usize,
    last_at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Lost(Loss),
    TimedOut { waited: Duration, holder: Option<Arc<str>> },
}

impl Recent {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, failures: Mutex::default() }
    }

    /// Records a lost lock, unless a shutdown caused the loss.
    pub(crate) fn lost(&self, lock: &Lock, end: Loss) {
        if end == Loss::ShutDown {
            return;
        }
        let failure = self.failure(Arc::clone(&lock.key), Cause::Lost(end));
        note(&mut self.failures.lock().lost, failure);
    }

    /// Records a timeout. A try-lock or a standby that finds the lock held is not a failure.
    pub(crate) fn refused(&self, error: &LockError, settings: &Settings) {
        let Some(key) = error.key() else { return };
        if error.kind() != LockErrorKind::Timeout || settings.expects_a_holder() {
            return;
        }
        let waited = error.waited().unwrap_or_else(|| settings.wait());
        let cause = Cause::TimedOut { waited, holder: error.owner().map(Arc::from) };
        let failure = self.failure(key.into(), cause);
        note(&mut self.failures.lock().timed_out, failure);
    }

    /// All recorded failures with their ages, newest first.
    pub(crate) fn all(&self) -> Vec<(Failure, Duration)> {
        let mut all: Vec<_> = {
            let failures = self.failures.lock();
            failures.lost.iter().chain(&failures.timed_out).cloned().collect()
        };
        all.sort_by_key(|failure| std::cmp::Reverse(failure.last_at));
        let now = self.clock.now();
        all.into_iter().map(|failure| (failure.clone(), now.since(failure.last_at))).collect()
    }

    fn failure(&self, key: Arc<str>, cause: Cause) -> Failure {
        Failure { key, cause, times: 1, last_at: self.clock.now() }
    }
}

fn note(failures: &mut VecDeque<Failure>, mut failure: Failure) {
    if let Some(earlier) = failures.iter().position(|earlier| earlier.key == failure.key) {
        failure.times += failures.remove(earlier).map_or(0, |earlier| earlier.times);
    } else if failures.len() == KEPT {
        failures.pop_front();
    }
    failures.push_back(failure);
}

/// The maximum number of keys in each list.
const KEPT: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn lose(recent: &Recent, key: &str) {
        recent.lost(&Lock::new(key.into(), "o".into()), Loss::Expired);
    }

    #[test]
    fn last_keys_are_kept_once_each_and_losses_apart_from_time_outs() {
        let recent = Recent::new(Clock::Boot);
        lose(&recent, "rare");
        let error = LockError::new(LockErrorKind::Timeout, "late");
        for number in 0..3 * KEPT {
            let error = LockError::new(error.kind(), "late").with_key(&format!("{number}").into());
            recent.refused(&error, &Settings::DEFAULT);
        }
        lose(&recent, "rare");

        let all = recent.all();

        assert_eq!(all.len(), 1 + KEPT);
        let (newest, _) = &all[0];
        assert_eq!((&*newest.key, newest.times), ("rare", 2));
        assert_eq!(&*all[1].0.key, format!("{}", 3 * KEPT - 1));
    }

    #[test]
    fn failed_try_lock_does_not_count_as_a_timeout() {
        let recent = Recent::new(Clock::Boot);
        let mut settings = Settings::DEFAULT;
        settings.set_wait(Duration::ZERO);
        let error = LockError::new(LockErrorKind::Timeout, "held").with_key(&"a".into());

        recent.refused(&error, &settings);

        assert!(recent.all().is_empty());
    }
}
