//! Where the reply to a step goes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::answer::Answer;
use crate::backend::StoreResult;

/// Delivers the reply of one step to its caller.
///
/// Hold no mutex while calling `answer`: the caller may be polled within that call, and send its
/// next step.
pub(super) struct Reply {
    pub(super) asked_at: Instant,
    sender: Mutex<Option<Sender>>,
}

type Sender = oneshot::Sender<StoreResult<Answer>>;

impl Reply {
    pub(super) fn new(asked_at: Instant) -> (Arc<Self>, oneshot::Receiver<StoreResult<Answer>>) {
        let (sender, answer) = oneshot::channel();
        (Arc::new(Self { asked_at, sender: Mutex::new(Some(sender)) }), answer)
    }

    /// Sends `answer` to the caller. Later calls do nothing.
    pub(super) fn answer(&self, answer: StoreResult<Answer>) {
        let sender = self.sender().take();
        if let Some(sender) = sender {
            // The caller may be gone.
            let _ = sender.send(answer);
        }
    }

    pub(super) fn is_answered(&self) -> bool {
        self.sender().is_none()
    }

    fn sender(&self) -> MutexGuard<'_, Option<Sender>> {
        // Poisoning is harmless: each change is a single assignment.
        self.sender.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
