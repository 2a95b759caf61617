//! The client's record of its own nodes.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::time::Instant;

use super::place;
use crate::backend::{Lock, StoreError, StoreResult};

/// The nodes that a session has or may have, and the size of their paths.
pub(super) struct Nodes {
    /// Each record, with its share of `bytes`.
    by_lock: HashMap<Lock, (Node, usize)>,
    root_bytes: usize,
    bytes: usize,
}

/// The last known state of an owner's node.
pub(super) struct Node {
    /// `None` until the servers have replied, and again once the node is being removed.
    pub(super) path: Option<Arc<str>>,
    pub(super) state: NodeState,
    /// The fencing token of the hold, until `issue_token` takes it.
    pub(super) token: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeState {
    /// The request that creates the node is in flight, or was abandoned.
    Creating {
        until: Instant,
    },
    Waiting {
        until: Instant,
    },
    Holding {
        until: Instant,
    },
    /// The owner has given the node up, and can no longer hold or wait with it.
    Removing,
}

impl Nodes {
    pub(super) fn under(root: &str) -> Self {
        Self { by_lock: HashMap::new(), root_bytes: root.len(), bytes: 0 }
    }

    pub(super) fn insert(&mut self, lock: &Lock, node: Node) -> Option<Node> {
        if let Some(former) = self.get_mut(lock) {
            return Some(std::mem::replace(former, node));
        }
        // We record each node before creating it, so an unrecorded owner has none in this session. An
        // outage leaves many releases of such owners, which must not count against the limit on nodes.
        let bytes = if node.state == NodeState::Removing { 0 } else { self.bytes_of(lock) };
        self.bytes += bytes;
        self.by_lock.insert(lock.clone(), (node, bytes));
        None
    }

    pub(super) fn remove(&mut self, lock: &Lock) {
        if let Some((_, bytes)) = self.by_lock.remove(lock) {
            self.bytes -= bytes;
        }
    }

    pub(super) fn get_mut(&mut self, lock: &Lock) -> Option<&mut Node> {
        self.by_lock.get_mut(lock).map(|(node, _)| node)
    }

    pub(super) fn get(&self, lock: &Lock) -> Option<&Node> {
        self.by_lock.get(lock).map(|(node, _)| node)
    }

    /// Fails if a node for `lock` would make a record that is too large for the servers.
    pub(super) fn check_room(&self, lock: &Lock) -> StoreResult<()> {
        let bytes = self.bytes_of(lock);
        // One request has the key, the path of its node, and the path of the owner's.
        if lock.key.len() + 2 * bytes > LARGEST_RECORD {
            return Err(StoreError::permanent(format!(
                "the request exceeds ZooKeeper's limit of {LARGEST_RECORD} bytes: use a shorter \
                 key, or a shorter instance name"
            )));
        }
        if self.bytes + bytes > LARGEST_RECORD && !self.by_lock.contains_key(lock) {
            return Err(StoreError::permanent(format!(
                "this client holds or waits for {} locks, the most that one ZooKeeper session can \
                 safely have: release some, spread them over several clients, or shorten the path \
                 in the URL or the instance name",
                self.by_lock.values().filter(|(_, bytes)| *bytes > 0).count()
            )));
        }
        Ok(())
    }

    /// What the path of the owner's node takes in a record, with its length in front.
    fn bytes_of(&self, lock: &Lock) -> usize {
        size_of::<i32>() + self.root_bytes + place::bytes_below_root(&lock.owner)
    }
}

impl NodeState {
    pub(super) fn until(self) -> Option<Instant> {
        match self {
            Self::Creating { until } | Self::Waiting { until } | Self::Holding { until } => {
                Some(until)
            }
            Self::Removing => None,
        }
    }
}

/// Just below the default of the servers' `jute.maxbuffer`. The end of a session is one record with
/// the paths of all its nodes. A server that reads one of twice that setting stops, and does not
/// start again.
const LARGEST_RECORD: usize = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::contract::lock;

    #[test]
    fn release_in_flight_takes_room_only_if_its_owner_may_have_a_node() {
        let node = |state| Node { path: None, state, token: None };
        let locks: Vec<_> = (0..20_000).map(|at| lock(&format!("k{at}"), "ours")).collect();
        for may_have_node in [false, true] {
            let mut nodes = Nodes::under("/locks");
            for lock in &locks {
                if may_have_node {
                    nodes.insert(lock, node(NodeState::Creating { until: Instant::now() }));
                }
                nodes.insert(lock, node(NodeState::Removing));
            }
            assert_eq!(nodes.check_room(&lock("next", "ours")).is_err(), may_have_node);

            for lock in &locks {
                nodes.remove(lock);
            }
            assert_eq!(nodes.bytes, 0);
        }
    }
}
