//! An attempt whose outcome several callers wait for. They wake up in no particular order.

use tokio::sync::watch;

/// A caller's view of the attempt.
#[derive(Clone, Debug)]
pub(crate) struct Attempt<T>(watch::Receiver<Option<T>>);

/// The sending half of an attempt, which sets the outcome. Dropping it wakes the callers.
#[derive(Debug)]
pub(crate) struct Report<T>(watch::Sender<Option<T>>);

impl<T: Clone> Attempt<T> {
    pub(crate) fn new() -> (Report<T>, Self) {
        let (sender, receiver) = watch::channel(None);
        (Report(sender), Self(receiver))
    }

    /// Waits for the outcome; `None` if the attempt was dropped, for example because its runtime
    /// shut down.
    pub(crate) async fn outcome(mut self) -> Option<T> {
        self.0.wait_for(Option::is_some).await.ok()?.clone()
    }

    #[cfg(feature = "cluster")]
    pub(crate) fn is_running(&self) -> bool {
        self.0.has_changed().is_ok_and(|has_outcome| !has_outcome)
    }

    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

impl<T> Report<T> {
    pub(crate) fn tell(self, outcome: T) {
        self.0.send_replace(Some(outcome));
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
