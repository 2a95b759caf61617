//! An attempt whose outcome several callers wait for.

use std::sync::{Arc, OnceLock};

use tokio::sync::Semaphore;
use tokio::task::coop::consume_budget;

/// A caller's view of the attempt.
#[derive(Clone, Debug)]
pub(crate) struct Attempt<T>(Arc<Shared<T>>);

/// The sending half of an attempt, which sets the outcome. Dropping it wakes the callers.
#[derive(Debug)]
pub(crate) struct Report<T>(Arc<Shared<T>>);

#[derive(Debug)]
struct Shared<T> {
    outcome: OnceLock<T>,
    /// Has no permits, and is closed when the attempt is over.
    running: Semaphore,
}

impl<T: Clone> Attempt<T> {
    pub(crate) fn new() -> (Report<T>, Self) {
        let shared = Arc::new(Shared { outcome: OnceLock::new(), running: Semaphore::new(0) });
        (Report(Arc::clone(&shared)), Self(shared))
    }

    /// Waits for the outcome; `None` if the attempt was dropped, for example because its runtime
    /// shut down.
    pub(crate) async fn outcome(self) -> Option<T> {
        // A closed semaphore never yields, and a caller may retry in a loop.
        consume_budget().await;
        let _closed = self.0.running.acquire().await;
        self.0.outcome.get().cloned()
    }

    #[cfg(feature = "cluster")]
    pub(crate) fn is_running(&self) -> bool {
        !self.0.running.is_closed()
    }

    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T> Report<T> {
    pub(crate) fn tell(self, outcome: T) {
        self.0.outcome.get_or_init(|| outcome);
    }
}

impl<T> Drop for Report<T> {
    fn drop(&mut self) {
        self.0.running.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_caller_that_retries_a_finished_attempt_lets_other_tasks_run() {
        let (report, attempt) = Attempt::new();
        report.tell(());
        let other = tokio::spawn(async {});
        for _ in 0..1000 {
            assert_eq!(attempt.clone().outcome().await, Some(()));
        }
        assert!(other.is_finished());
    }
}
