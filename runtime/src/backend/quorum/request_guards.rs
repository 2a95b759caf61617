//! Guards that record the outcome of a request to one node in its ballot, even if the request is
//! dropped or gets no reply.

use std::sync::Arc;
use std::time::Duration;

use super::ballot::Ballot;
use super::round::Quorum;
use crate::backend::{BoxFuture, Freed, StoreResult};
use crate::util::clock::Timestamp;

/// A request that may set the ballot's value on a node. If the guard is dropped without an answer, the request
/// may still do so.
pub(super) struct SetRequest {
    quorum: Arc<Quorum>,
    ballot: Arc<Ballot>,
    node: usize,
    answered: bool,
}

impl SetRequest {
    /// Returns `None` if the ballot has ended.
    pub(super) fn begin(
        quorum: &Arc<Quorum>,
        ballot: &Arc<Ballot>,
        node: usize,
        lease: Duration,
    ) -> Option<Self> {
        let begun = ballot.state().begin(node, lease);
        begun.then(|| Self {
            quorum: Arc::clone(quorum),
            ballot: Arc::clone(ballot),
            node,
            answered: false,
        })
    }

    pub(super) fn answered(mut self, is_set: bool) {
        self.answered = true;
        self.ballot.state().answered(self.node, is_set);
    }
}

impl Drop for SetRequest {
    fn drop(&mut self) {
        if self.answered {
            return;
        }
        let now = self.quorum.now();
        let owed = {
            let mut state = self.ballot.state();
            state.unanswered(self.node, now);
            state.is_over()
        };
        if owed {
            self.quorum.nodes[self.node].owe(Arc::clone(&self.ballot));
        }
    }
}

/// A request that deletes the value of an ended ballot on one node. The delete is retried in the
/// background unless the node replies and no earlier request can still set the value.
pub(super) struct DeleteRequest {
    quorum: Arc<Quorum>,
    ballot: Arc<Ballot>,
    node: usize,
    sent_at: Timestamp,
    certain: bool,
    settled: bool,
}

impl DeleteRequest {
    /// Call this right before the delete is sent.
    pub(super) fn begin(quorum: &Arc<Quorum>, ballot: Arc<Ballot>, node: usize) -> Self {
        let sent_at = quorum.now();
        let certain = ballot.state().is_certain(node, sent_at);
        Self { quorum: Arc::clone(quorum), ballot, node, sent_at, certain, settled: false }
    }

    /// Wraps `request`, which deletes the value, so that its outcome is recorded in the ballot.
    pub(super) fn track(
        self,
        request: BoxFuture<StoreResult<Freed>>,
    ) -> BoxFuture<StoreResult<Freed>> {
        Box::pin(async move {
            let reply = request.await;
            self.answered(reply.is_ok());
            reply
        })
    }

    /// Records whether the node replied.
    fn answered(mut self, answered: bool) {
        self.settled = answered && self.certain;
        if self.settled {
            self.ballot.state().found_gone(self.node, self.sent_at);
        }
    }
}

impl Drop for DeleteRequest {
    fn drop(&mut self) {
        let may_exist = || self.ballot.state().may_exist(self.node, self.quorum.now());
        if !self.settled && may_exist() {
            self.quorum.nodes[self.node].owe(Arc::clone(&self.ballot));
        }
    }
}
