//! Bodies that run under locks: each is polled only while its locks are valid.

use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;
use smallvec::SmallVec;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::{Frame, Frames, Inside, begun, nearest};
use crate::error::LockError;
use crate::lease::Ended;
use crate::options::OnLost;
use crate::scope;
use crate::util::polling::polled_after_end;

/// The frame in which a body runs, and which of the locks around it are the body's own.
#[derive(Debug)]
pub(crate) struct BodyScope {
    frame: Option<Arc<Frame>>,
    /// How many of the nearest frames the body needs in order to begin.
    needed: usize,
    /// How many of the nearest frames end the body when their lock is lost.
    checked: usize,
    /// How many of the nearest frames report it if the body is dropped half-way.
    reporting: usize,
    progress: Progress,
    watch: Watch,
}

/// How far a body has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    NotBegun,
    /// Its last poll has not returned `Pending`: it runs, has ended, has panicked or was stopped.
    Polled,
    /// It waits at an `.await`, so a drop ends it half-way.
    Pending,
}

impl BodyScope {
    /// The scope of a call's body in `frame`, under the locks of the nearest `keys` frames.
    pub(crate) fn of_call(frame: Option<Arc<Frame>>, keys: usize, on_lost: OnLost) -> Self {
        let (checked, watch) = (checked(keys, on_lost), Watch::default());
        Self { frame, needed: keys, checked, reporting: keys, progress: Progress::NotBegun, watch }
    }

    /// The scope of a task that runs beside the body in `frame`, under all its locks.
    pub(crate) fn of_task(frame: Option<Arc<Frame>>) -> Self {
        let mut scope = Self::of_call(frame, usize::MAX, OnLost::Cancel);
        scope.reporting = 0;
        scope
    }

    /// See [`begin`] for the first poll, and [`enter`] for the others.
    fn enter(&mut self) -> Result<Inside<'_>, LockError> {
        if mem::replace(&mut self.progress, Progress::Polled) != Progress::NotBegun {
            return enter(&mut self.frame, self.checked);
        }
        if self.frame.is_some() && self.needed > 0 {
            begin(nearest(self.frame.as_ref(), self.needed))?;
        }
        Ok(scope::enter(&mut self.frame))
    }

    /// Registers the task of a pending body to be woken when a lock ends.
    fn watch(&mut self, cx: &mut Context<'_>) {
        self.progress = Progress::Pending;
        self.watch.poll(nearest(self.frame.as_ref(), self.checked), cx);
    }
}

impl Drop for BodyScope {
    fn drop(&mut self) {
        if self.progress == Progress::Pending {
            report_drop(self.frame.as_ref(), self.reporting);
        }
    }
}

/// The check before a body begins, by any entrance and whatever its `on_lost`: fails if the lock of
/// one of `frames` has ended. The process may have been frozen since the grant.
#[inline]
pub(crate) fn begin(frames: Frames<'_>) -> Result<(), LockError> {
    if let Some(error) = first_over(frames) {
        return Err(error);
    }
    begun::note();
    Ok(())
}

/// How many of a body's `keys` end it when they are lost: all, unless that is only signalled.
pub(crate) fn checked(keys: usize, on_lost: OnLost) -> usize {
    match on_lost {
        OnLost::Cancel => keys,
        OnLost::Signal => 0,
    }
}

/// Reports that a body was dropped half-way, under the locks of the nearest `keys` frames.
#[cold]
pub(crate) fn report_drop(frame: Option<&Arc<Frame>>, keys: usize) {
    // Then it was not the caller's doing, and the loss has its own report.
    let is_stopped = nearest(frame, usize::MAX).any(|frame| {
        frame.on_lost() == OnLost::Cancel && matches!(frame.over(), Some(Ended::Lost(_)))
    });
    if !is_stopped {
        nearest(frame, keys).for_each(|frame| frame.report_drop());
    }
}

/// Enters `frame` for one poll of a body, until the result is dropped. Fails if the lock of one of
/// the `checked` nearest frames has ended: the body must then not be polled again.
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
    /// Polls a body under its locks. If a lock ends, drops the body and then returns the error.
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
        let Some(body) = this.body.as_mut().as_pin_mut() else { polled_after_end() };
        let polled = this.scope.enter().map(|_inside| body.poll(cx));
        let outcome = match polled {
            Ok(Poll::Pending) => {
                this.scope.watch(cx);
                return Poll::Pending;
            }
            Ok(Poll::Ready(output)) => Ok(output),
            Err(error) => Err(error),
        };
        // Drop the body's captures before the caller releases the locks.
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
    /// Registers the task to be woken when one of `frames` ends. Pass the same frames each time.
    pub(crate) fn poll(&mut self, frames: Frames<'_>, cx: &mut Context<'_>) {
        if self.ends.is_empty() {
            self.register(frames, cx);
        }
        if self.ends.iter_mut().any(|end| end.as_mut().poll(cx).is_ready()) {
            // The next poll registers again: a timer may fire just before the lock's clock reaches
            // the limit.
            self.ends.clear();
            cx.waker().wake_by_ref();
        }
    }

    /// Not inlined: this runs once, and `poll` each time that the body is pending.
    #[inline(never)]
    fn register(&mut self, frames: Frames<'_>, cx: &Context<'_>) {
        for frame in frames {
            let ended = frame.lease().ended();
            // Timers need a runtime. Without one, the next poll still checks the limit.
            let limit = frame.until_limit().filter(|_| Handle::try_current().is_ok());
            self.ends.push(match limit {
                None => Box::pin(ended),
                Some(limit) => Box::pin(async move {
                    // The woken task checks the lock in both cases.
                    let _ = timeout(limit, ended).await;
                }),
            });
            // A lock that ended before `ended()` was called sends no more wake-ups.
            if frame.over().is_some() {
                cx.waker().wake_by_ref();
            }
        }
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watch").field("locks", &self.ends.len()).finish()
    }
}

/// The error for the first of `frames` that has ended.
pub(crate) fn first_over(mut frames: Frames<'_>) -> Option<LockError> {
    frames.find_map(|frame| Some(frame.over()?.error(frame.lease(), false)))
}
