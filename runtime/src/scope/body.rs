//! Bodies that run under locks: each is polled only while its locks are valid.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;
use smallvec::SmallVec;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{Frame, Frames, Inside, nearest};
use crate::error::LockError;
use crate::scope;

/// The frame in which a body runs, and which of the locks around it end it when they are lost.
#[derive(Debug)]
pub(crate) struct BodyScope {
    frame: Option<Arc<Frame>>,
    /// How many of the nearest frames end the body when their lock is lost.
    checked: usize,
    watch: Watch,
}

impl BodyScope {
    /// The scope of a body in `frame` that ends with any of the `checked` nearest frames.
    pub(crate) fn new(frame: Option<Arc<Frame>>, checked: usize) -> Self {
        Self { frame, checked, watch: Watch::default() }
    }

    /// See [`enter`].
    pub(crate) fn enter(&mut self) -> Result<Inside<'_>, LockError> {
        enter(&mut self.frame, self.checked)
    }

    /// Has the task of a body that is pending woken when a lock ends.
    pub(crate) fn watch(&mut self, cx: &mut Context<'_>) {
        self.watch.poll(nearest(self.frame.as_ref(), self.checked), cx);
    }
}

/// Goes inside of `frame` for one poll of a body, which lasts as long as the result is there. Fails if the lock
/// of one of the `checked` nearest frames is over: then the body must not be polled any more.
pub(crate) fn enter(
    frame: &mut Option<Arc<Frame>>,
    checked: usize,
) -> Result<Inside<'_>, LockError> {
    match first_over(nearest(frame.as_ref(), checked)) {
        Some(error) => Err(error),
        None => Ok(scope::enter(frame)),
    }
}

pin_project! {
    /// The future of a body inside its locks. If one of them ends, it drops the body before it says so.
    #[derive(Debug)]
    pub(crate) struct Checked<F> {
        // `None` once it has ended or was dropped.
        #[pin]
        body: Option<F>,
        scope: BodyScope,
    }
}

impl<F> Checked<F> {
    pub(crate) fn new(body: F, scope: BodyScope) -> Self {
        Self { body: Some(body), scope }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.body.is_none()
    }

    /// Drops the body.
    pub(crate) fn clear(self: Pin<&mut Self>) {
        self.project().body.set(None);
    }
}

impl<F: Future> Future for Checked<F> {
    type Output = Result<F::Output, LockError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        let Some(body) = this.body.as_mut().as_pin_mut() else {
            // Polled again after it was ready.
            return Poll::Pending;
        };
        let polled = this.scope.enter().map(|_inside| body.poll(cx));
        let outcome = match polled {
            Ok(Poll::Pending) => {
                this.scope.watch(cx);
                return Poll::Pending;
            }
            Ok(Poll::Ready(output)) => Ok(output),
            Err(error) => Err(error),
        };
        // The body's captures go before anybody hears of its end, and so before the release.
        this.body.set(None);
        Poll::Ready(outcome)
    }
}

/// Wakes a task when one of some locks ends. Costs nothing before it is polled: a body that is ready at its
/// first poll needs no waking.
#[derive(Default)]
pub(crate) struct Watch {
    ends: SmallVec<[LockEnd; 1]>,
}

type LockEnd = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

impl Watch {
    /// Has the task woken when one of `frames`, the same at each call, is over.
    pub(crate) fn poll(&mut self, frames: Frames<'_>, cx: &mut Context<'_>) {
        if self.ends.is_empty() {
            for frame in frames {
                let ended = frame.lease().ended();
                // Without a runtime there are no timers; the limit counts at the next poll all the same.
                let limit = frame.until_limit().filter(|_| Handle::try_current().is_ok());
                self.ends.push(match limit {
                    None => Box::pin(ended),
                    Some(limit) => Box::pin(async move {
                        // Either way it is time to look.
                        let _ = timeout(limit, ended).await;
                    }),
                });
                // A lock that ended before `ended()` was called sends no more wake-ups.
                if frame.over().is_some() {
                    cx.waker().wake_by_ref();
                }
            }
        }
        if self.ends.iter_mut().any(|end| end.as_mut().poll(cx).is_ready()) {
            // Made anew if the task comes back: a timer may end a little before the lock's own clock.
            self.ends.clear();
            cx.waker().wake_by_ref();
        }
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("locks", &self.ends.len()).finish()
    }
}

/// How the first of `frames` that is over ended.
pub(crate) fn first_over(mut frames: Frames<'_>) -> Option<LockError> {
    frames.find_map(|frame| Some(frame.over()?.error(frame.lease().key(), false)))
}
