//! A waiting client for the contract tests.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use super::{CLAIM, KEEP, LEASE, eventually};
use crate::backend::{
    AdminChannel, Backend, Channel, Contended, Events, Lock, NodeChannel, StoreResult,
};

/// A client that waits for locks, and remembers the events that its store delivered.
pub(crate) struct Contender {
    backend: Arc<dyn Backend>,
    pub(super) channel: Arc<dyn Channel>,
    event_log: Arc<EventLog>,
}

impl Contender {
    /// The events so far.
    pub(super) fn events(&self) -> Vec<Heard> {
        self.event_log.0.lock().unwrap().clone()
    }

    pub(crate) async fn on(backend: Arc<dyn Backend>) -> Self {
        let event_log = Arc::new(EventLog::default());
        let weak = Arc::downgrade(&event_log) as Weak<dyn Events>;
        let channel = backend.open_listening(weak).await.unwrap();
        Self { backend, channel, event_log }
    }

    /// Creates an event recorder without a client.
    #[cfg(feature = "redis")]
    pub(crate) fn event_log() -> Arc<EventLog> {
        Arc::new(EventLog::default())
    }

    pub(crate) fn channel(&self) -> &dyn Channel {
        &*self.channel
    }

    /// The store as a node of a quorum.
    pub(super) fn node(&self) -> Arc<dyn NodeChannel> {
        Arc::clone(&self.channel).into_node().unwrap()
    }

    /// The channel for admin requests.
    pub(super) fn admin(&self) -> Arc<dyn AdminChannel> {
        Arc::clone(&self.channel).into_admin().unwrap()
    }

    pub(crate) async fn contend(&self, lock: &Lock) -> Contended {
        self.try_contend(lock, KEEP).await.unwrap()
    }

    pub(crate) async fn try_contend(&self, lock: &Lock, keep: Duration) -> StoreResult<Contended> {
        self.channel.contend(lock, LEASE, keep).await
    }

    /// Queues for a held lock. Returns the number of contenders ahead.
    pub(super) async fn queue(&self, lock: &Lock) -> usize {
        match self.contend(lock).await {
            Contended::Queued { ahead, .. } => ahead,
            other => panic!("{lock:?} was not queued: {other:?}"),
        }
    }

    /// Loses the connection, but not the place in the queue. Returns the client, which may reconnect.
    pub(super) fn go_out_of_reach(self) -> Arc<dyn Backend> {
        self.backend
    }

    pub(crate) async fn hears(&self, event: Heard) {
        let what = format!("{event:?} is heard");
        eventually(&what, || self.event_log.0.lock().unwrap().contains(&event)).await;
    }

    /// How many events came so far.
    pub(super) fn heard(&self) -> usize {
        self.event_log.0.lock().unwrap().len()
    }
}

/// The events that a store delivered, in their order.
#[derive(Default)]
pub(crate) struct EventLog(Mutex<Vec<Heard>>);

/// An event, by the method of [`Events`] that was called.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    Granted { key: String, owner: String },
    Interrupted,
    NextInLine { key: String, owner: String, claim: Duration },
    Replaced { key: String },
}

impl Heard {
    pub(crate) fn granted(lock: &Lock) -> Self {
        Self::Granted { key: lock.key.as_ref().into(), owner: lock.owner.as_ref().into() }
    }

    pub(super) fn next(lock: &Lock) -> Self {
        Self::NextInLine {
            key: lock.key.as_ref().into(),
            owner: lock.owner.as_ref().into(),
            claim: CLAIM,
        }
    }
}

impl Events for EventLog {
    fn granted(&self, key: &str, owner: &str) {
        let event = Heard::Granted { key: key.into(), owner: owner.into() };
        self.0.lock().unwrap().push(event);
    }

    fn next_in_line(&self, key: &str, owner: &str, claim: Duration) {
        let event = Heard::NextInLine { key: key.into(), owner: owner.into(), claim };
        self.0.lock().unwrap().push(event);
    }

    fn replaced(&self, key: &str) {
        self.0.lock().unwrap().push(Heard::Replaced { key: key.into() });
    }

    fn interrupted(&self) {
        self.0.lock().unwrap().push(Heard::Interrupted);
    }
}
