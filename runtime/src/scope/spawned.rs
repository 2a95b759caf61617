//! Passes the locks of a call chain to a spawned task.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use pin_project_lite::pin_project;

use super::body::{BodyScope, Checked};
use super::{Frame, nearest};
use crate::error::LockError;
use crate::hold::Hold;
use crate::lease::Ended;
use crate::scope;

/// The locks around the code that created this.
///
/// A spawned task does not inherit them: it runs beside its parent, so two tasks would be inside
/// one lock at once. Use [`instrument`](Self::instrument) if you want that.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), distlock::LockError> {
/// use distlock::{LockClient, LockKey, LockScope};
///
/// let locks = LockClient::in_memory();
/// locks
///     .lock(LockKey::literal("stock:lock:7"))
///     .run(|_| async {
///         let child = tokio::spawn(LockScope::current().instrument(async { 6 * 7 }));
///         assert_eq!(child.await.expect("no panic")?, 42);
///         Ok(())
///     })
///     .await?
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct LockScope {
    frame: Option<Arc<Frame>>,
}

impl LockScope {
    /// The scope of the code that runs now; empty outside of every lock.
    pub fn current() -> Self {
        Self { frame: scope::current() }
    }

    /// Makes `future` a child of this scope's holds from its first poll on: nested calls on their
    /// keys enter, each poll checks that they are still ours, and the holds last until the future
    /// ends or is dropped. It runs **beside** the parent body, not in turn with it.
    pub fn instrument<F: Future>(self, future: F) -> Instrumented<F> {
        let body = Checked::new(future, BodyScope::of_task(self.frame.clone()));
        Instrumented { body, scope: self, holds: None }
    }
}

pin_project! {
    /// The future of [`LockScope::instrument`]: the output, or how a hold ended.
    #[must_use = "futures do nothing unless polled"]
    pub struct Instrumented<F> {
        // Before the holds, so that a drop ends the body first.
        #[pin]
        body: Checked<F>,
        scope: LockScope,
        // Keeps the holds alive as long as the body. `None` before the first poll.
        holds: Option<Vec<Arc<Hold>>>,
    }
}

impl LockScope {
    /// The holds of the scope. Fails if one of them is released or lost.
    fn holds(&self) -> Result<Vec<Arc<Hold>>, LockError> {
        let hold_of = |frame: &Arc<Frame>| {
            let error = || frame.over().unwrap_or(Ended::Released).error(frame.lease(), false);
            frame.hold().ok_or_else(error)
        };
        nearest(self.frame.as_ref(), usize::MAX).map(hold_of).collect()
    }
}

impl<F: Future> Future for Instrumented<F> {
    type Output = Result<F::Output, LockError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        if this.holds.is_none() && !this.body.is_over() {
            match this.scope.holds() {
                Ok(holds) => *this.holds = Some(holds),
                Err(error) => {
                    this.body.clear();
                    return Poll::Ready(Err(error));
                }
            }
        }
        let outcome = ready!(this.body.as_mut().poll(cx));
        *this.holds = None;
        Poll::Ready(outcome)
    }
}

impl<F> fmt::Debug for Instrumented<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Instrumented").field("scope", &self.scope).finish_non_exhaustive()
    }
}
