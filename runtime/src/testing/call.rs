//! A call of the user's code that runs one step at a time.

use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, MaybeDone, maybe_done};
use tokio::sync::Notify;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout};

use crate::backend::memory::{MemoryBackend, MemoryStore};
use crate::client::LockClient;
use crate::scope::begun::Lookout;

/// Has a store of its own, so it gets its lock whatever the other call holds.
pub(super) struct Call<'a, T> {
    pub(super) future: MaybeDone<LocalBoxFuture<'a, T>>,
    pub(super) store: MemoryStore,
    /// Whether a locked body has begun in it, under any client.
    pub(super) has_begun: bool,
    pub(super) steps: usize,
    pub(super) slowest: Duration,
    woken: Arc<Woken>,
}

/// Why a call stopped running.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stop {
    Blocked,
    Ended,
    #[default]
    Paused,
}

impl<'a, T> Call<'a, T> {
    pub(super) fn new(code: &'a mut impl AsyncFnMut(LockClient) -> T) -> Self {
        let store = MemoryStore::for_race();
        let client = LockClient::on(Arc::new(MemoryBackend::new(&store)));
        let call = async move { client.scope_default(async { code(client.clone()).await }).await };
        let (future, woken) = (maybe_done(call.boxed_local()), Arc::default());
        Self { future, store, has_begun: false, steps: 0, slowest: Duration::ZERO, woken }
    }

    /// A step is a poll and the wait for its wake-up: a paused call has no statement under way.
    pub(super) async fn run(&mut self, steps: usize, patience: Duration) -> Stop {
        let waker = Waker::from(Arc::clone(&self.woken));
        for _ in 0..steps {
            let (lookout, start) = (Lookout::new(), Instant::now());
            // Otherwise tokio's budget would add steps that depend on what ran before.
            let polled =
                unconstrained(&mut self.future).poll_unpin(&mut Context::from_waker(&waker));
            self.has_begun |= lookout.end();
            self.steps += 1;
            if polled.is_ready() {
                return Stop::Ended;
            }
            if timeout(patience, self.woken.0.notified()).await.is_err() {
                return Stop::Blocked;
            }
            self.slowest = self.slowest.max(start.elapsed());
        }
        Stop::Paused
    }
}

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
