//! Lets handlers run to completion after their client disconnects.

use std::fmt;
use std::future::Future;
use std::mem;
use std::panic;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use pin_project_lite::pin_project;
use tokio::task::{JoinError, JoinHandle};
use tower_layer::Layer;
use tower_service::Service;

use super::answer::description::Handler;
use super::body::{BoxError, LockBody};
use super::decision::Responder;
use super::ready_call::ReadyCall;
use crate::error::LockError;
use crate::options::OnLost;
use crate::scope::spawned::LockScope;

/// Lets a call that has begun under a [`LockLayer`](super::LockLayer) run to completion when its
/// client disconnects. Use it for handlers that must not stop half-way. Mount it **inside** the
/// lock.
///
/// The call runs in its own task, and the lock stays held until the call ends. A client that
/// disconnects while waiting for the lock still cancels the wait. If the lock is lost, the call is
/// dropped as usual (unless [`OnLost::Signal`] is set). Requests without a lock pass through
/// unchanged.
///
/// ```
/// use distlock::LockClient;
/// use distlock::layer::{FinishLayer, LockLayer};
/// use tower_layer::Layer;
///
/// # fn demo<S>(service: S) {
/// let locks = LockClient::in_memory();
/// let service = LockLayer::new(&locks, "report:<header:x-tenant>").layer(FinishLayer::new().layer(service));
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default)]
#[must_use = "a layer does nothing until it is mounted"]
pub struct FinishLayer(());

impl FinishLayer {
    /// Creates the layer.
    pub fn new() -> Self {
        Self(())
    }
}

impl<S> Layer<S> for FinishLayer {
    type Service = FinishService<S>;

    fn layer(&self, inner: S) -> FinishService<S> {
        FinishService { inner }
    }
}

/// A service whose locked calls run to completion. See [`FinishLayer`].
#[derive(Clone, Debug)]
pub struct FinishService<S> {
    inner: S,
}

impl<S> FinishService<S> {
    /// Returns the inner service.
    pub fn get_ref(&self) -> &S {
        &self.inner
    }

    /// Returns the inner service.
    pub fn get_mut(&mut self) -> &mut S {
        &mut self.inner
    }

    /// Consumes `self`, returning the inner service.
    #[must_use]
    pub fn into_inner(self) -> S {
        self.inner
    }
}

/// Put into the extensions of a locked request by [`LockService`](super::LockService), for this layer.
#[derive(Clone, Debug)]
pub(crate) struct LockedRequest {
    responder: Responder,
    on_lost: OnLost,
}

impl LockedRequest {
    pub(crate) fn new(responder: Responder, on_lost: OnLost) -> Self {
        Self { responder, on_lost }
    }
}

impl<S, B, R> Service<Request<B>> for FinishService<S>
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: Send + 'static,
    R: Body<Data = Bytes> + Send + 'static,
    R::Error: Into<BoxError>,
{
    type Response = Response<LockBody<R>>;
    type Error = S::Error;
    type Future = FinishFuture<S, B, R>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let clone = self.inner.clone();
        let service = mem::replace(&mut self.inner, clone);
        // Removed, so that a second `FinishLayer` further in does not start a task of its own.
        let state = match request.extensions_mut().remove::<LockedRequest>() {
            Some(lock) => State::Begin { call: Some((service, request, lock)) },
            None => State::Unlocked { call: ReadyCall::new(service, request) },
        };
        FinishFuture { state }
    }
}

pin_project! {
    /// The future of [`FinishService`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel a locked call that has started: its task completes it.
    #[must_use = "futures do nothing unless polled"]
    pub struct FinishFuture<S, B, R>
    where
        S: Service<Request<B>>,
    {
        #[pin]
        state: State<S, B, R>,
    }
}

pin_project! {
    #[project = StateProj]
    enum State<S, B, R>
    where
        S: Service<Request<B>>,
    {
        Begin { call: Option<(S, Request<B>, LockedRequest)> },
        Unlocked { #[pin] call: ReadyCall<S, Request<B>> },
        Running { #[pin] task: JoinHandle<Result<Result<Response<R>, S::Error>, LockError>>, responder: Option<Responder> },
    }
}

impl<S, B, R> Future for FinishFuture<S, B, R>
where
    S: Service<Request<B>, Response = Response<R>> + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: Send + 'static,
    R: Send + 'static,
{
    type Output = Result<Response<LockBody<R>>, S::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.project().state;
        if let StateProj::Begin { call } = state.as_mut().project() {
            let Some((service, request, lock)) = call.take() else { return Poll::Pending };
            let LockedRequest { responder, on_lost } = lock;
            let call = ReadyCall::new(service, request);
            let task = tokio::spawn(LockScope::current().instrument_as(on_lost, call));
            state.set(State::Running { task, responder: Some(responder) });
        }
        match state.project() {
            StateProj::Begin { .. } => Poll::Pending,
            StateProj::Unlocked { call } => {
                call.poll(cx).map_ok(|response| response.map(LockBody::unlocked))
            }
            StateProj::Running { task, responder } => match ready!(task.poll(cx)) {
                Ok(Ok(outcome)) => {
                    Poll::Ready(outcome.map(|response| response.map(LockBody::unlocked)))
                }
                Ok(Err(lost)) => {
                    let Some(responder) = responder.take() else { return Poll::Pending };
                    Poll::Ready(Ok(responder.answer(lost, Handler::Begun).map(LockBody::answer)))
                }
                Err(error) => stopped(error),
            },
        }
    }
}

/// Passes a panic of the task on to the caller. Otherwise the runtime is shutting down and has cancelled
/// the task, as it will the caller.
fn stopped<T>(error: JoinError) -> Poll<T> {
    match error.try_into_panic() {
        Ok(payload) => panic::resume_unwind(payload),
        Err(_) => Poll::Pending,
    }
}

impl<S: Service<Request<B>>, B, R> fmt::Debug for FinishFuture<S, B, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FinishFuture").finish_non_exhaustive()
    }
}
