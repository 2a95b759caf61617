//! The nodes of a cluster as one runtime reaches them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use foldhash::HashMap;
use tokio::runtime::{self, Handle};

use super::discovery::Discovery;
use super::node_connections::NodeConnections;
use super::send_order::SendOrder;
use super::state::{ClusterState, Messages};
use super::subscriptions::Subscriptions;
use crate::backend::redis::per_runtime::no_runtime;
use crate::backend::{Events, StoreResult};

#[derive(Debug)]
pub(super) struct Nodes {
    pub(super) connections: Arc<NodeConnections>,
    pub(super) discovery: Arc<Discovery>,
    /// Of the driver, which alone contends.
    pub(super) subscriptions: Option<Arc<Subscriptions>>,
    /// Of all channels: they share the connections.
    pub(super) order: SendOrder,
    runtime: runtime::Id,
}

/// The nodes of each runtime that calls.
#[derive(Debug, Default)]
pub(super) struct RuntimeNodes(Mutex<HashMap<runtime::Id, Arc<Nodes>>>);

impl Nodes {
    /// The nodes of the driver, which hears of grants by `events`, or of a caller's runtime.
    pub(super) fn new(
        cluster: &Arc<ClusterState>,
        events: Option<Weak<dyn Events>>,
        runtime: runtime::Id,
    ) -> Arc<Self> {
        let is_driver = events.is_some();
        let connections = NodeConnections::new(cluster, events);
        let discovery = Discovery::new(&connections);
        let kept_for = cluster.config().subscribed_for;
        let subscriptions =
            is_driver.then(|| Subscriptions::new(&connections, &discovery, kept_for));
        let order = SendOrder::new();
        Arc::new(Self { connections, discovery, subscriptions, order, runtime })
    }

    pub(super) fn cluster(&self) -> &Arc<ClusterState> {
        self.connections.cluster()
    }

    /// Whether a contender can be told of grants, as far as is known.
    pub(super) fn can_subscribe(&self) -> bool {
        self.subscriptions.is_some() && self.cluster().messages() != Messages::None
    }

    /// Whether they are those of the driver that hears by `events` on this runtime.
    pub(super) fn belong_to(&self, events: &Weak<dyn Events>, runtime: runtime::Id) -> bool {
        let is_same = |ours: &Weak<dyn Events>| Weak::ptr_eq(ours, events);
        self.connections.events().is_some_and(is_same) && self.runtime == runtime
    }
}

impl RuntimeNodes {
    pub(super) fn current(&self) -> Option<Arc<Nodes>> {
        let runtime = Handle::try_current().ok()?.id();
        self.runtimes().get(&runtime).cloned()
    }

    /// The nodes of the calling runtime.
    pub(super) fn join(&self, cluster: &Arc<ClusterState>) -> StoreResult<Arc<Nodes>> {
        let runtime = Handle::try_current().map_err(|_| no_runtime())?.id();
        let mut runtimes = self.runtimes();
        if let Some(nodes) = runtimes.get(&runtime) {
            return Ok(Arc::clone(nodes));
        }
        // Connections end with their runtime.
        let is_unused =
            |nodes: &Arc<Nodes>| nodes.connections.len() == 0 && Arc::strong_count(nodes) == 1;
        let ended: Vec<_> = runtimes.extract_if(|_, nodes| is_unused(nodes)).collect();
        let nodes = Nodes::new(cluster, None, runtime);
        runtimes.insert(runtime, Arc::clone(&nodes));
        drop(runtimes);
        drop(ended);
        Ok(nodes)
    }

    fn runtimes(&self) -> MutexGuard<'_, HashMap<runtime::Id, Arc<Nodes>>> {
        // Each change is one insertion or removal, so the map is whole even if the mutex is poisoned.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many runtimes have connections.
    #[cfg(test)]
    pub(super) fn connected(&self) -> usize {
        self.runtimes().values().filter(|nodes| nodes.connections.len() > 0).count()
    }
}
