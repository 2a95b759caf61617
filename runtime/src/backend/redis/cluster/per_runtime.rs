//! The nodes and the channel of each calling runtime.

use std::sync::Arc;

use foldhash::HashMap;
use tokio::runtime::{self, Handle};

use super::channel::ClusterChannel;
use super::nodes::Nodes;
use super::redisson::InCluster;
use super::state::ClusterState;
use crate::backend::redis::format::LockFormat;
use crate::backend::redis::redisson::channel::RedissonChannel;
use crate::backend::toolkit::per_runtime::current_runtime;
use crate::backend::{Channel, StoreResult};
use crate::util::mutex::Mutex;

/// The nodes of each runtime.
#[derive(Debug, Default)]
pub(super) struct RuntimeNodes(Mutex<HashMap<runtime::Id, OfRuntime>>);

#[derive(Debug)]
struct OfRuntime {
    nodes: Arc<Nodes>,
    /// The latest channel, which serves every call while it is open.
    channel: Option<Arc<dyn Channel>>,
}

impl RuntimeNodes {
    /// The channel of the calling runtime, if it has joined and the topology is known.
    pub(super) fn channel(&self) -> Option<Arc<dyn Channel>> {
        let runtime = Handle::try_current().ok()?.id();
        let nodes = match self.0.lock().get(&runtime)? {
            OfRuntime { channel: Some(channel), .. } if channel.is_open() => {
                return Some(Arc::clone(channel));
            }
            OfRuntime { nodes, .. } => Arc::clone(nodes),
        };
        // Create and drop channels outside the mutex: both may close connections, which runs
        // callbacks.
        let channel = channel_of(nodes)?;
        let replace = |it: &mut OfRuntime| it.channel.replace(Arc::clone(&channel));
        let before = self.0.lock().get_mut(&runtime).map(replace);
        drop(before);
        Some(channel)
    }

    /// The nodes of the calling runtime.
    pub(super) fn join(&self, cluster: &Arc<ClusterState>) -> StoreResult<Arc<Nodes>> {
        let runtime = current_runtime()?;
        let mut runtimes = self.0.lock();
        if let Some(known) = runtimes.get(&runtime) {
            return Ok(Arc::clone(&known.nodes));
        }
        let ended: Vec<_> = runtimes.extract_if(|_, it| it.is_unused()).collect();
        let nodes = Nodes::new(cluster, None, runtime);
        runtimes.insert(runtime, OfRuntime { nodes: Arc::clone(&nodes), channel: None });
        drop(runtimes);
        drop(ended);
        Ok(nodes)
    }

    /// How many runtimes have connections.
    #[cfg(test)]
    pub(super) fn connected(&self) -> usize {
        self.0.lock().values().filter(|it| it.nodes.connections.len() > 0).count()
    }
}

impl OfRuntime {
    /// Whether the entry can be removed: it has no connections (they close with their runtime), and
    /// nothing else refers to its nodes or its channel.
    fn is_unused(&self) -> bool {
        self.nodes.connections.len() == 0
            && Arc::strong_count(&self.nodes) == 1 + usize::from(self.channel.is_some())
            && self.channel.as_ref().is_none_or(|channel| Arc::strong_count(channel) == 1)
    }
}

/// Creates a channel for the newest topology. `None` until a topology is known.
pub(super) fn channel_of(nodes: Arc<Nodes>) -> Option<Arc<dyn Channel>> {
    let connections = nodes.connections.current_set()?;
    let channel = ClusterChannel::new(nodes, connections);
    Some(match channel.0.nodes.cluster().format() {
        LockFormat::Distlock => Arc::new(channel),
        LockFormat::Redisson => Arc::new(RedissonChannel(InCluster(channel))),
    })
}
