//! The driver's connection, on which Redisson and others like us tell of releases.

use std::sync::{Arc, Weak};

use redis::Value;

use super::contenders::Contenders;
use crate::backend::Events;
use crate::backend::redis::connection::state::{ConnectionState, Owner};
use crate::backend::redis::listener::Listener;

pub(super) struct RedissonListener {
    events: Weak<dyn Events>,
    contenders: Arc<Contenders>,
    /// Tells of the connection's end.
    connection: Listener,
}

impl RedissonListener {
    pub(super) fn new(events: Weak<dyn Events>, contenders: Arc<Contenders>) -> Self {
        Self { connection: Listener::new(Weak::clone(&events)), events, contenders }
    }
}

impl Owner for RedissonListener {
    fn opened(&self) {
        self.connection.opened();
    }

    fn closed(&self, connection: &ConnectionState) {
        self.connection.closed(connection);
    }

    fn message(&self, push: &[Value]) {
        if let Some(events) = self.events.upgrade() {
            self.contenders.wake(push, &*events);
        }
    }
}
