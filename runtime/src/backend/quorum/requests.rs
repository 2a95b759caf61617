//! Concurrent requests to the nodes, and returning to the caller before the last reply.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::task::{Context, Poll};

use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::backend::{BoxFuture, StoreError, StoreResult};

/// A set of concurrent requests. The first poll of `next` sends them all, in the order in which
/// they were added. `FuturesUnordered` would stop at the first one that is ready.
pub(super) struct Requests<T> {
    pending: Vec<(usize, BoxFuture<T>)>,
    replies: VecDeque<(usize, T)>,
}

impl<T> Requests<T> {
    pub(super) fn new() -> Self {
        Self { pending: Vec::new(), replies: VecDeque::new() }
    }

    pub(super) fn add(&mut self, node: usize, request: BoxFuture<T>) {
        self.pending.push((node, request));
    }

    /// The next reply and the index of its node; `None` after the last.
    pub(super) fn next(&mut self) -> impl Future<Output = Option<(usize, T)>> {
        poll_fn(|context| {
            // Poll every request, even after one is ready: a request is sent at its first poll.
            self.pending.retain_mut(|(node, request)| {
                let Poll::Ready(reply) = request.as_mut().poll(context) else { return true };
                self.replies.push_back((*node, reply));
                false
            });
            match self.replies.pop_front() {
                None if !self.pending.is_empty() => Poll::Pending,
                reply => Poll::Ready(reply),
            }
        })
    }
}

/// Reports the outcome of a piece of work, once.
pub(super) struct Decide<T>(Option<oneshot::Sender<StoreResult<T>>>);

impl<T> Decide<T> {
    pub(super) fn decide(&mut self, outcome: StoreResult<T>) {
        if let Some(caller) = self.0.take() {
            // The caller may have been cancelled.
            let _ = caller.send(outcome);
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.0.is_some()
    }
}

/// Runs `work` until it has reported its outcome, and the rest of it in the background, on the calling
/// runtime. The work is also finished in the background if the caller leaves before that.
///
/// Without a runtime, or if it shuts down, the rest is dropped. Cleanup that must survive this is
/// done by guards ([`request_guards`](super::request_guards)).
pub(super) fn return_early<T, F>(work: impl FnOnce(Decide<T>) -> F) -> BoxFuture<StoreResult<T>>
where
    T: Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let (decision, mut decided) = oneshot::channel();
    let work: BoxFuture<()> = Box::pin(work(Decide(Some(decision))));
    let mut work = Unfinished { work: Some(work), begun: false };
    Box::pin(poll_fn(move |context| {
        let is_over = work.poll(context);
        // This needs no waker: the outcome can only arrive during a poll of the work.
        let Ok(outcome) = decided.try_recv() else {
            return if is_over { Poll::Ready(Err(undecided())) } else { Poll::Pending };
        };
        work.spawn_the_rest();
        Poll::Ready(outcome)
    }))
}

fn undecided() -> StoreError {
    StoreError::unavailable("the nodes of the quorum reached no decision")
}

/// Work that goes on in the background when this is dropped.
struct Unfinished {
    work: Option<BoxFuture<()>>,
    /// Whether the work was polled. If not, it has sent nothing and is simply dropped.
    begun: bool,
}

impl Unfinished {
    /// Returns whether the work is over.
    fn poll(&mut self, context: &mut Context<'_>) -> bool {
        self.begun = true;
        if let Some(work) = &mut self.work
            && work.as_mut().poll(context).is_ready()
        {
            self.work = None;
        }
        self.work.is_none()
    }

    fn spawn_the_rest(&mut self) {
        if let Some(rest) = self.work.take()
            && self.begun
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(rest);
        }
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.spawn_the_rest();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::Mutex;
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_are_sent_at_the_first_look_and_answer_as_they_come() {
        let sent = Arc::new(Mutex::new(Vec::new()));
        let mut requests = Requests::new();
        for (node, delay) in [(0, 30), (1, 10), (2, 0)] {
            let sent = Arc::clone(&sent);
            requests.add(
                node,
                Box::pin(async move {
                    sent.lock().unwrap().push(node);
                    sleep(Duration::from_millis(delay)).await;
                }),
            );
        }
        let mut order = Vec::new();
        while let Some((node, ())) = requests.next().await {
            assert_eq!(*sent.lock().unwrap(), [0, 1, 2]);
            order.push(node);
        }
        assert_eq!(order, [2, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn work_goes_on_after_its_decision_and_after_its_caller() {
        let done = Arc::new(Mutex::new(0));
        let work = || {
            let done = Arc::clone(&done);
            return_early(|mut decide: Decide<u8>| async move {
                sleep(Duration::from_millis(10)).await;
                decide.decide(Ok(7));
                sleep(Duration::from_millis(10)).await;
                *done.lock().unwrap() += 1;
            })
        };
        assert_eq!(work().await.unwrap(), 7);
        assert_eq!(*done.lock().unwrap(), 0);

        let mut dropped = work();
        poll_fn(|context| Poll::Ready(dropped.as_mut().poll(context).is_pending())).await;
        drop(dropped);
        drop(work());
        sleep(Duration::from_secs(1)).await;

        assert_eq!(*done.lock().unwrap(), 2, "what was never polled has not happened");
    }
}
