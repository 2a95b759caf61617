//! The call of a service that is ready, delayed until the lock is held.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;
use tower_service::Service;

use crate::util::polling::polled_after_end;

pin_project! {
    /// Calls `service` at the first poll. So `Service::call`, too, runs under the lock and in its scope.
    #[project = ReadyCallProj]
    pub(crate) enum ReadyCall<S, R>
    where
        S: Service<R>,
    {
        Ready { call: Option<(S, R)> },
        Called { #[pin] future: S::Future },
    }
}

impl<S: Service<R>, R> ReadyCall<S, R> {
    pub(crate) fn new(service: S, request: R) -> Self {
        Self::Ready { call: Some((service, request)) }
    }
}

impl<S: Service<R>, R> Future for ReadyCall<S, R> {
    type Output = Result<S::Response, S::Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let ReadyCallProj::Ready { call } = self.as_mut().project() {
            let Some((mut service, request)) = call.take() else {
                // Only if `Service::call` panicked and this future is polled again.
                polled_after_end()
            };
            let future = service.call(request);
            self.set(Self::Called { future });
        }
        match self.project() {
            ReadyCallProj::Called { future } => future.poll(cx),
            ReadyCallProj::Ready { .. } => polled_after_end(),
        }
    }
}
