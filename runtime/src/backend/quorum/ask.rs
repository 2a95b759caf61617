//! The requests by which a round takes a lock on one node, and their answers in one form.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Acquired, BoxFuture, Contended, Issued, Lock, NodeChannel, StoreResult};

/// The request with which a round takes the lock.
#[derive(Clone, Copy)]
pub(super) enum Ask {
    Acquire,
    Contend { keep: Duration },
    Draw,
}

/// One node's answer.
pub(super) enum Answer {
    Granted(Option<u64>),
    HeldBy(Arc<str>),
    Mine,
    Queued { holder: Arc<str>, remaining: Duration, ahead: usize },
}

/// Sends the request, at the first poll.
pub(super) fn send(
    channel: Arc<dyn NodeChannel>,
    lock: Lock,
    lease: Duration,
    ask: Ask,
) -> BoxFuture<StoreResult<Answer>> {
    Box::pin(async move {
        Ok(match ask {
            Ask::Acquire => match channel.acquire(&lock, lease).await? {
                Acquired::Granted => Answer::Granted(None),
                Acquired::HeldBy(holder) => Answer::HeldBy(holder),
            },
            Ask::Contend { keep } => match channel.contend(&lock, lease, keep).await? {
                Contended::Granted => Answer::Granted(None),
                Contended::Mine => Answer::Mine,
                Contended::Queued { holder, remaining, ahead } => {
                    Answer::Queued { holder, remaining, ahead }
                }
                // The node did not queue the contender.
                Contended::Held { holder, .. } => Answer::HeldBy(holder),
            },
            Ask::Draw => match channel.issue_token(&lock, Some(lease)).await? {
                Issued::Token(token) => Answer::Granted(Some(token)),
                Issued::HeldBy(holder) => Answer::HeldBy(holder),
                // Cannot happen: a free lock is taken by this request.
                Issued::Gone => Answer::HeldBy("".into()),
            },
        })
    })
}
