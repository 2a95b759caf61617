//! Guards around the requests of a ballot to one node. Whatever becomes of a request, dropped or unanswered,
//! the ballot knows of it.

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
    /// None once the ballot is over.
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

    pub(super) fn answered(mut self, stands: bool) {
        self.answered = true;
        self.ballot.state().answered(self.node, stands);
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

/// A delete of a ballot that is over on one node. Unless it is answered, and nothing can come after
/// it, the node is owed another.
pub(super) struct DeleteRequest {
    quorum: Arc<Quorum>,
    ballot: Arc<Ballot>,
    node: usize,
    sent_at: Timestamp,
    certain: bool,
    settled: bool,
}

impl DeleteRequest {
    /// It is sent now.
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

    /// The node answered, or will not.
    fn answered(mut self, answered: bool) {
        self.settled = answered && self.certain;
        if self.settled {
            self.ballot.state().found_gone(self.node, self.sent_at);
        }
    }
}

impl Drop for DeleteRequest {
    fn drop(&mut self) {
        let may_stand = || self.ballot.state().may_stand(self.node, self.quorum.now());
        if !self.settled && may_stand() {
            self.quorum.nodes[self.node].owe(Arc::clone(&self.ballot));
        }
    }
}
