//! Keeps the user's work apart from the loop of a leader or a job, so that the loop is compiled only once.
//!
//! A loop that is generic over its work is compiled again for each closure of each program. Nor can the loop hold
//! the work as a `dyn Future`: work need not be `Send`, but the call must be `Send` if its work is. So the loop is a
//! boxed future that only *orders* work from its [`Worker`], and [`Duty::run`] polls both in one task.

use std::convert::Infallible;
use std::future::poll_fn;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, MaybeDone};

use super::work::{Ending, WorkOutput, perform};
use crate::scope::held::HeldLock;
use crate::util::invariant::invariant;
use crate::util::mutex::Mutex;

/// The loop of a leader or a job, whose work is given an `A`, and which ends with an `R`.
pub(super) struct Duty<A, R> {
    future: MaybeDone<BoxFuture<'static, R>>,
    worker: Worker<A>,
}

/// The loop's handle on its work. It needs no waker, because [`Duty`] polls the loop after each poll of the work.
pub(super) struct Worker<A>(Arc<Mutex<Progress<A>>>);

/// What has become of an order.
pub(super) struct Performed {
    pub(super) ending: Ending,
    pub(super) has_begun: bool,
}

/// Work without its type, for a task of its own.
pub(super) type BoxedWork<A> = Box<dyn FnMut(A) -> BoxFuture<'static, Result<(), String>> + Send>;

/// What one side has left for the other.
#[derive(Default)]
enum Progress<A> {
    Ended(Performed),
    #[default]
    Nothing,
    Ordered(Order<A>),
    /// The work has just been polled, and goes on.
    Pending,
}

struct Order<A> {
    held: HeldLock,
    argument: Box<dyn FnOnce() -> Option<A> + Send>,
}

impl<A, R> Duty<A, R> {
    /// Call this in a function that is neither generic nor async. Otherwise `future` is compiled with the user's crate.
    pub(super) fn new(worker: Worker<A>, future: impl Future<Output = R> + Send + 'static) -> Self {
        Self { future: MaybeDone::Future(Box::pin(future)), worker }
    }

    /// Runs the loop to its end, and `work` whenever the loop orders it.
    ///
    /// If this is dropped, the work is dropped before the loop, which has the guard of its lock.
    pub(super) async fn run<W>(mut self, mut work: impl FnMut(A) -> W) -> R
    where
        W: Future<Output: WorkOutput>,
    {
        loop {
            let Order { held, argument } = match poll_fn(|cx| self.poll_order(cx)).await {
                Ok(order) => order,
                Err(output) => return output,
            };
            let mut has_begun = false;
            let ending = {
                let mut performing = pin!(perform(&held, async {
                    let argument = argument()?;
                    has_begun = true;
                    work(argument).await.failure()
                }));
                let mut is_first = true;
                poll_fn(|cx| self.poll_work(performing.as_mut(), mem::take(&mut is_first), cx))
                    .await
            };
            self.worker.leave(Progress::Ended(Performed { ending, has_begun }));
        }
    }

    /// Like [`run`](Self::run), for a loop that orders at most once.
    pub(super) fn run_once<W>(self, work: impl FnOnce(A) -> W) -> impl Future<Output = R>
    where
        W: Future<Output: WorkOutput>,
    {
        let mut work = Some(work);
        self.run(move |argument| work.take().expect("the loop orders at most once")(argument))
    }

    /// Polls the loop until it orders work. Fails with the loop's output when that has ended.
    fn poll_order(&mut self, cx: &mut Context<'_>) -> Poll<Result<Order<A>, R>> {
        if self.future.poll_unpin(cx).is_ready() {
            let output = Pin::new(&mut self.future).take_output();
            return Poll::Ready(Err(output.expect("`run` ends with the first output")));
        }
        match self.worker.take() {
            Progress::Ordered(order) => Poll::Ready(Ok(order)),
            // The loop has yielded before it could look.
            other => {
                self.worker.leave(other);
                Poll::Pending
            }
        }
    }

    /// Keeps the order in which the loop would poll the work itself: first what it runs around its call of
    /// [`Worker::perform`], then the work, and last what it has passed to that call.
    fn poll_work(
        &mut self,
        work: Pin<&mut dyn Future<Output = Ending>>,
        is_first: bool,
        cx: &mut Context<'_>,
    ) -> Poll<Ending> {
        if !is_first {
            self.poll_waiting_loop(Progress::Nothing, cx);
        }
        let polled = work.poll(cx);
        if polled.is_pending() {
            self.poll_waiting_loop(Progress::Pending, cx);
        }
        polled
    }

    fn poll_waiting_loop(&mut self, progress: Progress<A>, cx: &mut Context<'_>) {
        self.worker.leave(progress);
        let polled = self.future.poll_unpin(cx);
        invariant!(polled.is_pending(), "a loop awaits the work that it has ordered");
    }
}

impl<A> Worker<A> {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    /// Runs the work under `held`, and `beside` while the work is pending. `argument` is called right before the work
    /// begins, and can still prevent that.
    ///
    /// Never cancel this call, except by dropping the whole loop: the work would go on.
    pub(super) async fn perform(
        &self,
        held: &HeldLock,
        argument: impl FnOnce() -> Option<A> + Send + 'static,
        beside: impl Future<Output = Infallible>,
    ) -> Performed {
        let mut order = Some(Order { held: held.clone(), argument: Box::new(argument) });
        let mut beside = pin!(beside);
        poll_fn(|cx| {
            match order.take().map_or_else(|| self.take(), Progress::Ordered) {
                Progress::Ended(performed) => return Poll::Ready(performed),
                Progress::Pending => match ready!(beside.as_mut().poll(cx)) {},
                other => self.leave(other),
            }
            Poll::Pending
        })
        .await
    }

    fn leave(&self, progress: Progress<A>) {
        *self.0.lock() = progress;
    }

    fn take(&self) -> Progress<A> {
        mem::take(&mut *self.0.lock())
    }
}

impl<A> Clone for Worker<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Erases the type of `work`, so that tokio's code for a task is not compiled for it either.
pub(super) fn boxed<A, W>(mut work: impl FnMut(A) -> W + Send + 'static) -> BoxedWork<A>
where
    W: Future<Output: WorkOutput> + Send + 'static,
{
    Box::new(move |argument| {
        let future = work(argument);
        Box::pin(async { future.await.failure().map_or(Ok(()), Err) })
    })
}
