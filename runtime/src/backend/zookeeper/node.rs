//! The client's record of one of its own nodes.

use std::sync::Arc;

use tokio::time::Instant;

/// The last known state of an owner's node.
pub(super) struct Node {
    /// `None` until the servers have replied, and again once the node is being removed.
    pub(super) path: Option<Arc<str>>,
    pub(super) state: NodeState,
    /// The fencing token of the hold, until `draw` takes it.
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
