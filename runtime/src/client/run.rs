//! The future of a call whose locked function is made once the lock is there.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use pin_project_lite::pin_project;

use crate::call::acquire::Acquire;
use crate::call::future::{Failure, Running};
use crate::error::LockError;
use crate::scope::held::HeldLock;
use crate::util::polling::polled_after_end;

pin_project! {
    /// The future of [`LockRequest::run`](super::LockRequest::run).
    ///
    /// Written by hand to keep waiting calls small: an async function would store both stages side
    /// by side.
    #[project = RunProj]
    #[must_use = "futures do nothing unless polled"]
    pub(super) enum Run<F, B: Future> {
        /// Waits for the lock. `function` is `None` after a refusal.
        Outside { acquire: Acquire, function: Option<F> },
        Inside { #[pin] running: Running<B> },
    }
}

impl<F, B: Future> Run<F, B> {
    pub(super) fn new(acquire: Acquire, function: F) -> Self {
        Self::Outside { acquire, function: Some(function) }
    }
}

impl<F, B> Future for Run<F, B>
where
    F: FnOnce(HeldLock) -> B,
    B: Future,
{
    type Output = Result<B::Output, LockError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let RunProj::Outside { acquire, function } = self.as_mut().project() {
            let outcome = ready!(Pin::new(acquire).poll(cx));
            let Some(function) = function.take() else { polled_after_end() };
            self.set(Self::Inside { running: outcome?.call(function) });
        }
        match self.project() {
            RunProj::Inside { running } => running.poll(cx).map_err(Failure::into_error),
            RunProj::Outside { .. } => polled_after_end(),
        }
    }
}
