//! Keeps an acquire from being sent after the release of the same owner.
//!
//! A request is sent at its first poll, unless it has to wait for a connection or is redirected. If
//! a delayed acquire were sent after its owner's release, nothing would release the lock again. So
//! releases are counted per owner, and a delayed acquire is not sent if the count has changed.

use std::future::{Future, poll_fn};
use std::hash::BuildHasher;
use std::pin::pin;
use std::task::Poll;

use foldhash::fast::RandomState;

use crate::backend::redis::command::role::Role;
use crate::util::mutex::Mutex;

/// Counts the `Role::Ends` requests of each owner. Owners may share a counter: at worst, a delayed
/// acquire fails because of another owner's release.
#[derive(Debug)]
pub(super) struct SendOrder {
    hasher: RandomState,
    counters: Vec<Mutex<u64>>,
}

/// The position of a request among its owner's requests, taken at its first poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendPosition<'a> {
    counter: &'a Mutex<u64>,
    /// The count at the first poll, if the request must not be overtaken.
    noted: Option<u64>,
    /// Whether the request is still being polled for the first time.
    is_first_poll: bool,
}

impl SendOrder {
    pub(super) fn new() -> Self {
        let counters = std::iter::repeat_with(|| Mutex::new(0)).take(COUNTERS).collect();
        Self { hasher: RandomState::default(), counters }
    }

    pub(super) fn position(&self, owner: &str, role: Role) -> SendPosition<'_> {
        let index = self.hasher.hash_one(owner) as usize % COUNTERS;
        let counter = &self.counters[index];
        let noted = match role {
            Role::Ends => {
                *counter.lock() += 1;
                None
            }
            Role::Harmless => None,
            Role::Takes => Some(*counter.lock()),
        };
        SendPosition { counter, noted, is_first_poll: true }
    }
}

impl SendPosition<'_> {
    /// Marks the request as delayed beyond its first poll.
    pub(super) fn late(self) -> Self {
        Self { is_first_poll: false, ..self }
    }

    /// Runs `request`, which sends at its first poll. `None` if a release has overtaken it.
    pub(super) async fn send<F: Future>(self, request: F) -> Option<F::Output> {
        if self.is_first_poll {
            return Some(request.await);
        }
        let mut request = pin!(request);
        // The mutex keeps releases out until the request is sent.
        let first_poll = poll_fn(|context| {
            let count = self.noted.map(|noted| (noted, self.counter.lock()));
            let overtaken = count.as_ref().is_some_and(|(noted, count)| *noted != **count);
            Poll::Ready((!overtaken).then(|| request.as_mut().poll(context)))
        });
        match first_poll.await? {
            Poll::Ready(output) => Some(output),
            Poll::Pending => Some(request.await),
        }
    }
}

const COUNTERS: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_acquire_is_not_sent_after_its_release() {
        let order = SendOrder::new();
        let first = order.position("ours", Role::Takes).late();
        assert_eq!(first.send(async { 1 }).await, Some(1));
        order.position("ours", Role::Ends);
        assert_eq!(first.send(async { 1 }).await, None);
        let later = order.position("ours", Role::Takes).late();
        assert_eq!(later.send(async { 1 }).await, Some(1));
    }

    #[tokio::test]
    async fn what_does_no_harm_may_come_late() {
        let order = SendOrder::new();
        for role in [Role::Harmless, Role::Ends] {
            let late = order.position("ours", role).late();
            order.position("ours", Role::Ends);
            assert_eq!(late.send(async { 1 }).await, Some(1), "{role:?}");
        }
    }
}
