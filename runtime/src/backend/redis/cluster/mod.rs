//! Locks in a Redis Cluster.
//!
//! Decides which node a request goes to, and what to do if that node does not serve the slot any more. The client
//! crate's own cluster connection is not used: it repeats requests that were sent already, and keeps no order.
//!
//! A client knows one topology (`state`, `topology`), which `discovery` renews. Each runtime has its own `nodes`,
//! with connections to those that it needs. A channel has one `connection_set`: one topology, and one connection to
//! each node. With a newer topology, or when a connection is lost, the next channel begins with the connections
//! that are left. So a node that is down fails its own requests only.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::runtime::Handle;
use uuid::Uuid;

use self::config::ClusterConfig;
use self::nodes::Nodes;
use self::per_runtime::{RuntimeNodes, channel_of};
use self::state::ClusterState;
use super::format::LockFormat;
use super::per_runtime::no_runtime;
use crate::backend::{
    Backend, BoxFuture, Channel, DriverHome, Events, SpecialKind, StoreError, StoreErrorKind,
    StoreResult, StoreWarning,
};
use crate::util::clock::Clock;

mod admin;
mod batch;
mod channel;
pub(crate) mod config;
mod connection_set;
mod discovery;
mod first_success;
mod node_connections;
mod nodes;
mod per_runtime;
mod redisson;
mod renew;
mod replicas;
mod requests;
mod router;
mod send_order;
mod state;
mod subscriptions;
#[cfg(test)]
mod tests;
mod topology;

#[derive(Debug)]
pub(crate) struct ClusterBackend {
    state: Arc<ClusterState>,
    runtimes: RuntimeNodes,
    /// The driver's, as long as it has a channel.
    driver: Mutex<Weak<Nodes>>,
}

impl ClusterBackend {
    /// Connects to nothing yet.
    pub(crate) fn new(config: ClusterConfig) -> Self {
        let name = format!("distlock:{}", Uuid::new_v4()).into();
        Self {
            state: Arc::new(ClusterState::new(config, name)),
            runtimes: RuntimeNodes::default(),
            driver: Mutex::default(),
        }
    }

    /// The driver's nodes. They outlast its channels: a closed one is kept until the next one is open.
    fn driver(&self, events: Weak<dyn Events>) -> StoreResult<Arc<Nodes>> {
        let runtime = Handle::try_current().map_err(|_| no_runtime())?.id();
        // One assignment.
        let mut driver = self.driver.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(nodes) = driver.upgrade().filter(|nodes| nodes.belong_to(&events, runtime)) {
            return Ok(nodes);
        }
        let nodes = Nodes::new(&self.state, Some(events), runtime);
        *driver = Arc::downgrade(&nodes);
        Ok(nodes)
    }
}

impl Backend for ClusterBackend {
    fn clock(&self) -> Clock {
        Clock::Boot
    }

    fn driver_home(&self) -> DriverHome {
        DriverHome::OwnThread
    }

    fn refuses(&self, kind: SpecialKind) -> Option<&'static str> {
        self.state.format().refuses(kind)
    }

    fn has_queue(&self) -> bool {
        self.state.format() == LockFormat::Distlock
    }

    fn lacks_admin(&self) -> Option<&'static str> {
        self.state.format().lacks_admin()
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        self.runtimes.channel()
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let nodes = self.runtimes.join(&self.state);
        Box::pin(async move {
            let nodes = nodes?;
            nodes.discovery.ready().await?;
            channel_of(nodes).ok_or_else(no_topology)
        })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let nodes = self.driver(events);
        Box::pin(async move {
            let nodes = nodes?;
            nodes.discovery.ready().await?;
            // Once, so that later no node that is down is in the way.
            if let Some(subscriptions) = &nodes.subscriptions
                && !nodes.cluster().messages_tried()
            {
                subscriptions.try_out().await;
            }
            channel_of(nodes).ok_or_else(no_topology)
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.state.tell_losses_to(events);
    }

    fn take_warnings(&self) -> Vec<StoreWarning> {
        self.state.take_warnings()
    }
}

fn no_topology() -> StoreError {
    let text = "nobody told yet where the slots of the cluster are";
    StoreError::new(StoreErrorKind::Unavailable, text)
}
