//! The time in which a client refuses servers whose settings allow two holders.
//!
//! It ends once the client has accepted enough servers to work. From then on, a refusal would stop a
//! service that is running.

use std::iter::repeat_with;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// What a client has accepted so far, as one store or one node of a quorum sees it. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Start {
    /// One flag for each node. Relaxed: they guard no other data.
    accepted: Arc<[AtomicBool]>,
    #[cfg_attr(not(feature = "redis"), expect(dead_code))]
    node: usize,
}

impl Start {
    /// For a client that refuses no server.
    pub(crate) fn over() -> Self {
        Self { accepted: Arc::new([true.into()]), node: 0 }
    }

    /// One for each of a quorum's `nodes`.
    pub(crate) fn of_quorum(&self, nodes: usize) -> impl Iterator<Item = Self> + use<> {
        let is_over = self.is_over();
        let accepted: Arc<[_]> = repeat_with(|| is_over.into()).take(nodes).collect();
        (0..nodes).map(move |node| Self { accepted: Arc::clone(&accepted), node })
    }

    pub(crate) fn is_over(&self) -> bool {
        let accepted = self.accepted.iter().filter(|it| it.load(Ordering::Relaxed));
        accepted.count() > self.accepted.len() / 2
    }

    /// Whether this node may still be refused.
    #[cfg(feature = "redis")]
    pub(crate) fn may_refuse(&self) -> bool {
        !self.accepted[self.node].load(Ordering::Relaxed) && !self.is_over()
    }

    #[cfg(feature = "redis")]
    pub(crate) fn note_accepted(&self) {
        self.accepted[self.node].store(true, Ordering::Relaxed);
    }

    #[cfg(feature = "redis")]
    pub(crate) fn is_of_quorum(&self) -> bool {
        self.accepted.len() > 1
    }
}

impl Default for Start {
    fn default() -> Self {
        Self { accepted: Arc::new([false.into()]), node: 0 }
    }
}
