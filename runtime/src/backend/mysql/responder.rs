//! Where the reply to a step goes.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::row::TextRow;
use crate::backend::StoreResult;
use crate::util::mutex::Mutex;

/// Delivers the reply of one step to its caller.
///
/// Hold no mutex while calling `respond`: the caller may be polled within that call, and send its
/// next step.
pub(super) struct Responder {
    sender: Mutex<Option<Sender>>,
}

/// The rows of all results of one step, or why it failed.
pub(super) type Reply = StoreResult<Vec<TextRow>>;

type Sender = oneshot::Sender<Reply>;

impl Responder {
    pub(super) fn new() -> (Arc<Self>, oneshot::Receiver<Reply>) {
        let (sender, receiver) = oneshot::channel();
        (Arc::new(Self { sender: Mutex::new(Some(sender)) }), receiver)
    }

    /// Sends `reply` to the caller. Later calls do nothing.
    pub(super) fn respond(&self, reply: Reply) {
        let sender = self.sender.lock().take();
        if let Some(sender) = sender {
            // The caller may be gone.
            let _ = sender.send(reply);
        }
    }

    pub(super) fn has_caller_left(&self) -> bool {
        self.sender.lock().as_ref().is_some_and(Sender::is_closed)
    }

    pub(super) fn has_responded(&self) -> bool {
        self.sender.lock().is_none()
    }
}
