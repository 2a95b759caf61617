//! Lets a release wait for the requests of its owner, which it would otherwise overtake.
//!
//! If it overtook a `take`, the process could exit believing that it has left no lock. If it overtook a
//! `renew`, that would keep the key for a whole lease instead of the rest of its `min_hold`.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use foldhash::HashMap;
use tokio::sync::watch;

use crate::util::mutex::Mutex;

/// For each owner with unfinished requests, a sender that has one receiver for each of them.
#[derive(Debug, Default)]
pub(super) struct Unfinished(Mutex<HashMap<Arc<str>, watch::Sender<()>>>);

/// Counts as an unfinished request until it is dropped.
pub(super) struct Request {
    unfinished: Arc<Unfinished>,
    owner: Arc<str>,
    receiver: Option<watch::Receiver<()>>,
}

impl Unfinished {
    pub(super) fn begin(self: &Arc<Self>, owner: &Arc<str>) -> Request {
        let receiver = self.0.lock().entry(Arc::clone(owner)).or_default().subscribe();
        Request { unfinished: Arc::clone(self), owner: Arc::clone(owner), receiver: Some(receiver) }
    }

    /// Waits until `owner` has no unfinished request.
    pub(super) async fn ended(&self, owner: &str) {
        let sender = self.0.lock().get(owner).cloned();
        if let Some(sender) = sender {
            sender.closed().await;
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        drop(self.receiver.take());
        let mut owners = self.unfinished.0.lock();
        if let Entry::Occupied(entry) = owners.entry(Arc::clone(&self.owner))
            && entry.get().is_closed()
        {
            entry.remove();
        }
    }
}
