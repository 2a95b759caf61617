//! The requests by which a round takes a lock on one node, and their replies in one form.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Acquired, Contended, Issued, Lock, NodeChannel, StoreResult};

/// The request with which a round takes the lock.
#[derive(Clone, Copy)]
pub(super) enum TakeRequest {
    Acquire,
    Contend { keep: Duration },
    IssueToken,
}

/// One node's reply to a [`TakeRequest`].
pub(super) enum TakeReply {
    Granted { token: Option<u64> },
    HeldBy(Arc<str>),
    Mine,
    Queued { holder: Arc<str>, remaining: Duration, ahead: usize },
}

impl TakeRequest {
    /// Sends the request at the first poll.
    pub(super) async fn send(
        self,
        channel: Arc<dyn NodeChannel>,
        lock: Lock,
        lease: Duration,
    ) -> StoreResult<TakeReply> {
        Ok(match self {
            Self::Acquire => match channel.acquire(&lock, lease).await? {
                Acquired::Granted => TakeReply::Granted { token: None },
                Acquired::HeldBy(holder) => TakeReply::HeldBy(holder),
            },
            Self::Contend { keep } => match channel.contend(&lock, lease, keep).await? {
                Contended::Granted => TakeReply::Granted { token: None },
                Contended::Mine => TakeReply::Mine,
                Contended::Queued { holder, remaining, ahead } => {
                    TakeReply::Queued { holder, remaining, ahead }
                }
                // The node did not queue the contender.
                Contended::Held { holder, .. } => TakeReply::HeldBy(holder),
            },
            Self::IssueToken => match channel.issue_token(&lock, Some(lease)).await? {
                Issued::Token(token) => TakeReply::Granted { token: Some(token) },
                Issued::HeldBy(holder) => TakeReply::HeldBy(holder),
                // Cannot happen: a free lock is taken by this request.
                Issued::Gone => TakeReply::HeldBy("".into()),
            },
        })
    }
}
