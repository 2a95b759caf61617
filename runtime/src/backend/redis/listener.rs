//! Passes pub/sub messages and disconnects from connections to the driver.

use std::sync::{Arc, Weak};

use redis::Value;

use super::command::messages;
use super::connection::state::{ConnectionState, EventHandler};
use super::redisson::contenders::Contenders;
use crate::backend::toolkit::reporter::Reporter;
use crate::backend::{Events, StoreError};

pub(crate) struct Listener {
    events: Weak<dyn Events>,
    /// The local waiters, if the locks and messages are in Redisson's format.
    redisson: Option<Arc<Contenders>>,
}

impl Listener {
    pub(crate) fn new(events: Weak<dyn Events>, redisson: Option<Arc<Contenders>>) -> Self {
        Self { events, redisson }
    }
}

impl EventHandler for Listener {
    fn closed(&self, _connection: &ConnectionState) {
        if let Some(events) = self.events.upgrade() {
            events.interrupted();
        }
    }

    fn cannot_subscribe(&self, error: &StoreError) {
        if let Some(events) = self.events.upgrade() {
            events.cannot_subscribe(error);
        }
    }

    fn message(&self, push: &[Value]) {
        if let Some(events) = self.events.upgrade() {
            match &self.redisson {
                Some(contenders) if !messages::is_for_all(push) => contenders.wake(push, &*events),
                _ => messages::deliver(push, &*events),
            }
        }
    }
}

/// A caller's connection subscribes to nothing.
impl EventHandler for Reporter {
    fn closed(&self, _connection: &ConnectionState) {
        Self::closed(self);
    }
}
