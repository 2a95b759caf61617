//! The driver's connection, on which the server tells of grants.

use std::sync::{Arc, OnceLock, Weak};

use redis::Value;

use super::command::messages;
use super::connection::state::{ConnectionState, Owner};
use super::redisson::contenders::Contenders;
use crate::backend::Events;

pub(crate) struct Listener {
    events: Weak<dyn Events>,
    /// The local waiters, if the locks and messages are in Redisson's format.
    redisson: Option<Arc<Contenders>>,
    /// Set once messages may come, so that their loss matters.
    opened: OnceLock<()>,
}

impl Listener {
    pub(crate) fn new(events: Weak<dyn Events>, redisson: Option<Arc<Contenders>>) -> Self {
        Self { events, redisson, opened: OnceLock::new() }
    }
}

impl Owner for Listener {
    fn opened(&self) {
        let _ = self.opened.set(());
    }

    fn closed(&self, _connection: &ConnectionState) {
        // If it was never opened, the attempt ends with an error.
        if self.opened.get().is_some()
            && let Some(events) = self.events.upgrade()
        {
            events.interrupted();
        }
    }

    fn message(&self, push: &[Value]) {
        if let Some(events) = self.events.upgrade() {
            match &self.redisson {
                Some(contenders) => contenders.wake(push, &*events),
                None => messages::deliver(push, &*events),
            }
        }
    }
}
