//! Carries the caller's span into a task that goes on with the caller's work.

use std::future::Future;

/// The span around the code that created this. Empty without the feature `tracing`.
#[derive(Debug)]
pub(crate) struct CallerSpan {
    #[cfg(feature = "tracing")]
    span: tracing::Span,
}

impl CallerSpan {
    pub(crate) fn current() -> Self {
        Self {
            #[cfg(feature = "tracing")]
            span: tracing::Span::current(),
        }
    }

    /// Enters the span whenever `future` is polled.
    pub(crate) fn around<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        #[cfg(feature = "tracing")]
        let future = tracing::Instrument::instrument(future, self.span);
        future
    }
}
