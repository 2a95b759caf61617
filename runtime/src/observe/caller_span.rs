//! Carries the caller's span into a task that goes on with the caller's work.

use std::future::poll_fn;

#[cfg(feature = "tracing")]
use super::{guarded::guarded, spans::GuardedSpan};

/// The span around the code that created this. Empty without the feature `tracing`.
#[derive(Debug)]
pub(crate) struct CallerSpan {
    #[cfg(feature = "tracing")]
    span: GuardedSpan,
}

impl CallerSpan {
    pub(crate) fn current() -> Self {
        Self {
            #[cfg(feature = "tracing")]
            span: GuardedSpan::new(tracing::Span::current),
        }
    }

    /// Enters the span whenever `future` is polled. Not by `Instrument`, which leaks the future and
    /// its locks if the subscriber panics.
    pub(crate) fn around<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        let mut future = Box::pin(future);
        #[cfg(feature = "tracing")]
        let span = self.span;
        poll_fn(move |cx| {
            #[cfg(feature = "tracing")]
            let entered = guarded(|| span.0.enter());
            let polled = future.as_mut().poll(cx);
            #[cfg(feature = "tracing")]
            guarded(|| drop(entered));
            polled
        })
    }
}
