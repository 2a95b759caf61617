//! The connections of one cluster channel: one topology, and one connection to each node for all of the
//! channel's life.
//!
//! All requests for a key therefore use one connection and are answered in order. A lost connection
//! is not replaced, since that would break the order.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use super::topology::{Address, Topology};
use crate::backend::redis::batch::Batches;
use crate::backend::redis::connection::Connection;
use crate::util::mutex::Mutex;

#[derive(Debug)]
pub(super) struct ConnectionSet {
    topology: Arc<Topology>,
    /// Set once a connection is lost.
    closed: OnceLock<()>,
    /// The connections to the primaries, in the order of the topology.
    primaries: Vec<OnceLock<Arc<Connection>>>,
    /// The pending batches of each primary.
    batches: Vec<Batches>,
    /// The connections to nodes that are not in the topology, but that a primary redirected to.
    others: Mutex<HashMap<Address, Arc<Connection>>>,
}

impl ConnectionSet {
    pub(super) fn new(topology: Arc<Topology>) -> Self {
        let primaries = topology.primaries().iter().map(|_| OnceLock::new()).collect();
        let batches = topology.primaries().iter().map(|_| Batches::default()).collect();
        Self { topology, closed: OnceLock::new(), primaries, batches, others: Mutex::default() }
    }

    pub(super) fn is_open(&self) -> bool {
        // Only a connection that ends while it is in the pool calls `close`. It can also end just before
        // it enters the pool, or be replaced there first, so ask the connections too.
        let is_open = |connection: &Arc<Connection>| connection.state().is_open();
        self.topology.is_newest()
            && self.closed.get().is_none()
            && self.primaries.iter().filter_map(OnceLock::get).all(is_open)
            && self.others.lock().values().all(is_open)
    }

    pub(super) fn close(&self) {
        // Repeated calls have no effect.
        let _ = self.closed.set(());
    }

    pub(super) fn topology(&self) -> &Arc<Topology> {
        &self.topology
    }

    /// The connection to the node at `address`, if an earlier request has bound one.
    pub(super) fn get(&self, address: &Address) -> Option<Arc<Connection>> {
        match self.index(address) {
            Some(index) => self.primary(index).cloned(),
            None => self.others.lock().get(address).cloned(),
        }
    }

    /// As [`get`](Self::get), for the primary at `index`.
    pub(super) fn primary(&self, index: usize) -> Option<&Arc<Connection>> {
        self.primaries.get(index)?.get()
    }

    /// The connection and the batches for the node of `slot`, if a connection is bound.
    pub(super) fn of_slot(&self, slot: u16) -> Option<(&Arc<Connection>, &Batches)> {
        let index = self.topology.owner(slot)?;
        Some((self.primary(index)?, &self.batches[index]))
    }

    /// Binds `connection` to the node, unless it already has one. Returns the bound connection.
    pub(super) fn bind(&self, address: &Address, connection: Arc<Connection>) -> Arc<Connection> {
        match self.index(address) {
            Some(index) => Arc::clone(self.primaries[index].get_or_init(|| connection)),
            None => Arc::clone(self.others.lock().entry(address.clone()).or_insert(connection)),
        }
    }

    /// The connection to the node with this name, as found in a `Reply`.
    pub(super) fn by_name(&self, name: &str) -> Option<Arc<Connection>> {
        let is_it = |connection: &&Arc<Connection>| *connection.server.name == *name;
        if let Some(connection) = self.primaries.iter().filter_map(OnceLock::get).find(is_it) {
            return Some(Arc::clone(connection));
        }
        self.others.lock().values().find(is_it).cloned()
    }

    fn index(&self, address: &Address) -> Option<usize> {
        self.topology.primaries().iter().position(|primary| primary == address)
    }
}
