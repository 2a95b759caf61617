//! A channel that may belong to another runtime.
//!
//! On a cluster or a quorum, a request can open a connection or look for a new primary. That work becomes a
//! task of the runtime that polls the request, but all later requests on the channel depend on it. A caller's
//! runtime may never be polled again, so it must not take on such work for the channel of another runtime.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use crate::backend::Channel;

/// A channel that is used only on its own runtime, whichever runtime asks.
pub(super) struct BorrowedChannel {
    pub(super) channel: Arc<dyn Channel>,
    /// `None` if the store has no connections, so that any runtime will do.
    pub(super) home: Option<Handle>,
}

impl BorrowedChannel {
    /// Whether the store answers a request for `key`. Never ends while the channel's runtime is not polled.
    pub(super) async fn answers(&self, key: &Arc<str>) -> bool {
        let (channel, key) = (Arc::clone(&self.channel), Arc::clone(key));
        let asking = async move { channel.inspect(&key).await.is_ok() };
        match self.other_runtime() {
            // The task ends with the request. A runtime that has ended drops the task.
            Some(home) => home.spawn(asking).await.unwrap_or(false),
            None => asking.await,
        }
    }

    /// See [`Channel::retire`].
    pub(super) fn retire(self, key: Arc<str>) {
        match self.other_runtime().cloned() {
            Some(home) => drop(home.spawn(async move { self.channel.retire(&key) })),
            None => self.channel.retire(&key),
        }
    }

    /// See [`Channel::silent_for`].
    pub(super) fn silent_for(&self, key: &str) -> Duration {
        self.channel.silent_for(key)
    }

    /// The channel's runtime, unless that is the calling one. The simulator has only one runtime, so it
    /// need not know of tasks on another.
    pub(super) fn other_runtime(&self) -> Option<&Handle> {
        let here = Handle::try_current().ok().map(|here| here.id());
        self.home.as_ref().filter(|home| Some(home.id()) != here)
    }
}
