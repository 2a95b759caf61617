//! The connections of one runtime to the nodes of a cluster, each opened when it is first needed.
//!
//! Invariant: a connection is in the pool from the end of the attempt that opened it until it
//! closes or a new topology no longer lists its node as a primary. The current [`ConnectionSet`] is
//! closed as soon as a pooled `Purpose::Requests` connection closes. So an open channel has lost no
//! requests.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use redis::Value;

use super::connection_set::ConnectionSet;
use super::state::{ClusterState, TopologyReader};
use super::topology::{Address, Topology};
use crate::backend::redis::command::messages;
use crate::backend::redis::connection::Connection;
use crate::backend::redis::connection::opening::open;
use crate::backend::redis::connection::opening::self_test::Verdict;
use crate::backend::redis::connection::state::{ConnectionState, EventHandler};
use crate::backend::redis::format::LockFormat;
use crate::backend::redis::server::Trust;
use crate::backend::toolkit::per_runtime::{current_runtime, given_up};
use crate::backend::{Events, StoreError, StoreResult};
use crate::util::mutex::Mutex;
use crate::util::pool::{Pool, Pooled};

pub(super) struct NodeConnections {
    cluster: Arc<ClusterState>,
    /// The receiver of grants, if the connections are the driver's.
    events: Option<Weak<dyn Events>>,
    pool: Arc<Pool<Node, Arc<Connection>, StoreError>>,
    set: Mutex<Option<Arc<ConnectionSet>>>,
    /// Whether the latest connection for requests may listen to the messages for all clients.
    /// Relaxed: no other memory is read by it.
    hears_all_clients: Arc<AtomicBool>,
}

/// The key of a connection in the pool.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    address: Address,
    purpose: Purpose,
}

/// The purpose of a connection. Requests and shard subscriptions have a connection each: when a
/// slot moves, the server ends its subscriptions with a message that the `redis` crate mistakes for
/// a reply, so that every later reply would be read as another request's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    Requests,
    Subscriptions,
}

impl NodeConnections {
    pub(super) fn new(cluster: &Arc<ClusterState>, events: Option<Weak<dyn Events>>) -> Arc<Self> {
        let connections = Arc::new(Self {
            cluster: Arc::clone(cluster),
            events,
            pool: Arc::default(),
            set: Mutex::default(),
            hears_all_clients: Arc::default(),
        });
        let reader = Arc::downgrade(&connections);
        cluster.add_reader(reader);
        connections
    }

    pub(super) fn cluster(&self) -> &Arc<ClusterState> {
        &self.cluster
    }

    /// The receiver of grants, if the connections are the driver's.
    pub(super) fn events(&self) -> Option<&Weak<dyn Events>> {
        self.events.as_ref()
    }

    /// Returns the connection to a node. Concurrent callers share one connect attempt.
    pub(super) async fn get(
        self: &Arc<Self>,
        address: &Address,
        purpose: Purpose,
    ) -> StoreResult<Arc<Connection>> {
        current_runtime()?;
        let node = Node { address: address.clone(), purpose };
        let server = self.cluster.server(address);
        let handler =
            Arc::new(NodeEventHandler { connections: Arc::downgrade(self), node: node.clone() });
        let listens = purpose == Purpose::Requests && self.events.is_some();
        let cluster = Arc::clone(&self.cluster);
        let hears = Arc::clone(&self.hears_all_clients);
        let open = move || {
            Box::pin(async move {
                // Nodes forward ordinary messages, so each of these connections receives them all.
                let channels: &[&str] =
                    if listens { &[cluster.name(), messages::ALL_CLIENTS] } else { &[] };
                let connection = open(&server, handler, channels).await?;
                if purpose == Purpose::Requests {
                    hears.store(connection.state().is_subscribed(), Ordering::Relaxed);
                }
                Ok(connection)
            }) as _
        };
        self.pool.get_or_open(node, open).await.unwrap_or_else(|| Err(given_up()))
    }

    pub(super) fn hears_all_clients(&self) -> bool {
        self.hears_all_clients.load(Ordering::Relaxed)
    }

    /// Opens a connection for requests unless there is one, to hear the messages for all clients.
    /// A failure is left to the next request to report.
    pub(super) async fn listen_to_all_clients(self: Arc<Self>) {
        let Some(topology) = self.cluster.topology() else { return };
        if topology.primaries().iter().any(|address| self.reaches(address)) {
            return;
        }
        let connections = &self;
        let open = |address| async move { connections.get(&address, Purpose::Requests).await };
        drop(self.cluster.ask_any(topology.primaries().to_vec(), open).await);
    }

    /// Tests the nodes that were reached before their slots were known. Fails only if one is
    /// refused: any other failure is left to its first grant.
    pub(super) async fn run_self_test(&self) -> StoreResult<()> {
        for (node, connection) in self.pool.opened() {
            if node.purpose == Purpose::Requests
                && connection.server.needs_self_test()
                && let Ok(Verdict::Refused(error)) = connection.run_self_test(Trust::Untested).await
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Whether a connection for requests to the node is open.
    pub(super) fn reaches(&self, address: &Address) -> bool {
        let node = Node { address: address.clone(), purpose: Purpose::Requests };
        self.pool.get(&node).is_some()
    }

    /// The connection set for a new channel. `None` until the topology is known.
    pub(super) fn current_set(&self) -> Option<Arc<ConnectionSet>> {
        let mut current = self.set.lock();
        if let Some(set) = current.as_ref().filter(|set| set.is_open()) {
            return Some(Arc::clone(set));
        }
        let set = Arc::new(ConnectionSet::new(self.cluster.topology()?));
        let before = current.replace(Arc::clone(&set));
        drop(current);
        // Drop outside the mutex: a closing connection calls `NodeEventHandler::closed`, which locks it.
        drop(before);
        Some(set)
    }

    /// The number of connections, including those still being opened.
    pub(super) fn len(&self) -> usize {
        self.pool.len()
    }

    /// Reports that a node takes requests, but no connection for messages.
    pub(super) fn cannot_subscribe(&self, error: &StoreError) {
        if let Some(events) = self.events().and_then(Weak::upgrade) {
            events.cannot_subscribe(error);
        }
    }

    /// Tells the driver to verify holds and places in queues.
    fn interrupted(&self) {
        match self.events.as_ref().and_then(Weak::upgrade) {
            Some(events) => events.interrupted(),
            None => self.cluster.interrupted(),
        }
    }
}

impl TopologyReader for NodeConnections {
    fn topology_changed(&self, topology: &Topology, has_new_primary: bool) {
        for (node, connection) in self.pool.opened() {
            if topology.primaries().contains(&node.address) {
                continue;
            }
            match node.purpose {
                // Requests in flight still get their replies.
                Purpose::Requests => {
                    drop(self.pool.remove(&node, |it| Arc::ptr_eq(it, &connection)));
                }
                Purpose::Subscriptions => {
                    connection.state().close("its node serves no slots any more");
                }
            }
        }
        if has_new_primary {
            // The new primary may lack locks and queue entries that its predecessor had.
            self.interrupted();
        }
    }
}

impl fmt::Debug for NodeConnections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeConnections").field("pool", &self.pool).finish_non_exhaustive()
    }
}

/// Removes a connection from the pool when it ends.
struct NodeEventHandler {
    connections: Weak<NodeConnections>,
    node: Node,
}

impl EventHandler for NodeEventHandler {
    fn closed(&self, connection: &ConnectionState) {
        let Some(connections) = self.connections.upgrade() else { return };
        let is_it = |it: &Arc<Connection>| std::ptr::eq(&**it.state(), connection);
        let Some(closed) = connections.pool.remove(&self.node, is_it) else { return };
        if self.node.purpose == Purpose::Requests {
            let set = connections.set.lock().clone();
            set.iter().for_each(|set| set.close());
            // Nothing is sent on the other connection, so its death would go unnoticed.
            let other = Node { purpose: Purpose::Subscriptions, ..self.node.clone() };
            if let Some(other) = connections.pool.get(&other) {
                other.state().close("the other connection to its node has ended");
            }
        }
        connections.interrupted();
        drop(closed);
    }

    fn cannot_subscribe(&self, error: &StoreError) {
        if let Some(connections) = self.connections.upgrade() {
            connections.cannot_subscribe(error);
        }
    }

    fn subscribed(&self) {
        if let Some(connections) = self.connections.upgrade() {
            connections.hears_all_clients.store(true, Ordering::Relaxed);
            connections.cluster.note_heard();
        }
    }

    fn message(&self, push: &[Value]) {
        let Some(connections) = self.connections.upgrade() else { return };
        let Some(events) = connections.events().and_then(Weak::upgrade) else { return };
        if connections.cluster.format() == LockFormat::Redisson && !messages::is_for_all(push) {
            connections.cluster.contenders.wake(push, &*events);
        } else {
            messages::deliver(push, &*events);
        }
    }
}

impl Pooled for Arc<Connection> {
    fn is_open(&self) -> bool {
        self.state().is_open()
    }
}
