//! Failures that a test injects, to see how the code under a lock handles them.

use std::future::poll_fn;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;

use futures_util::FutureExt;

use crate::backend::{BoxFuture, Events, StoreError, StoreResult};
use crate::util::mutex::Mutex;

/// Whether a store is down, and the clients to tell of its failures.
#[derive(Default)]
pub(super) struct Faults {
    /// Relaxed, like the next one: it guards no other data.
    is_down: AtomicBool,
    delays_grant: AtomicBool,
    clients: Mutex<Vec<Weak<dyn Events>>>,
}

impl Faults {
    pub(super) fn add_client(&self, client: Weak<dyn Events>) {
        let mut clients = self.clients.lock();
        clients.retain(|client| client.strong_count() > 0);
        clients.push(client);
    }

    pub(super) fn clients(&self) -> Vec<Arc<dyn Events>> {
        self.clients.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn go_down(&self) {
        self.is_down.store(true, Ordering::Relaxed);
    }

    pub(super) fn come_up(&self) {
        self.is_down.store(false, Ordering::Relaxed);
    }

    pub(super) fn delay_next_grant(&self) {
        self.delays_grant.store(true, Ordering::Relaxed);
    }

    /// The reply to a request for a lock: one poll late, if that was ordered.
    pub(super) fn grant<T: Send + 'static>(&self, reply: BoxFuture<T>) -> BoxFuture<T> {
        if !self.delays_grant.load(Ordering::Relaxed) {
            return reply;
        }
        self.delays_grant.store(false, Ordering::Relaxed);
        // Not `yield_now`, which would never wake a blocking call on a thread of a runtime.
        let mut is_late = false;
        let next_poll = poll_fn(move |context| {
            if mem::replace(&mut is_late, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        });
        Box::pin(reply.then(|reply| next_poll.map(|()| reply)))
    }

    /// Fails while the store is down.
    pub(super) fn check(&self) -> StoreResult<()> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err(StoreError::unavailable("the memory store is down"));
        }
        Ok(())
    }
}
