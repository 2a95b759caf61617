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

use super::body::{BoxError, LockBody};
use super::decision::Responder;
use super::ready_call::ReadyCall;
use super::response::description::Handler;
use crate::error::LockError;
use crate::observe::caller_span::CallerSpan;
use crate::options::OnLost;
use crate::scope::finish::{Finish, finish};
use crate::scope::spawned::LockScope;
use crate::testing::is_racing;
use crate::util::polling::polled_after_end;

/// Lets a handler that has got a lock run to its end, though its client disconnects or a timeout
/// further out fires. Mount it on a whole router or tonic server.
///
/// It covers every lock that is taken beneath it: by the attribute, by `run`, by a guard or by a
/// [`LockLayer`](super::LockLayer). Once a body has begun or a guard was returned, the handler runs
/// to its end, also past the release. A handler that only waits for a lock, or takes none, is
/// cancelled as usual. A lost lock, `max_hold` and `shutdown` still end a body.
///
/// Inside a `LockLayer`, it runs each locked call in a task of its own, and that lock stays held
/// until the call ends.
///
/// [The module docs](super#clients-that-hang-up) say what is not covered. For code without tower
/// there is [`finish`](crate::finish).
///
/// ```
/// use distlock::LockClient;
/// use distlock::layer::{FinishLayer, LockLayer};
/// use tower_layer::Layer;
///
/// # fn demo<S>(service: S) {
/// let locks = LockClient::in_memory();
/// let service = FinishLayer::new().layer(LockLayer::new(&locks, "report:<header:x-tenant>").layer(service));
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
            Some(lock) if !is_racing() => State::Begin { call: Some((service, request, lock)) },
            _ => State::InPlace { call: finish(ReadyCall::new(service, request)) },
        };
        FinishFuture { state }
    }
}

pin_project! {
    /// The future of [`FinishService`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not cancel a call that has got a lock: a task completes it.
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
        InPlace { #[pin] call: Finish<ReadyCall<S, Request<B>>> },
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
            let Some((service, request, lock)) = call.take() else { polled_after_end() };
            let LockedRequest { responder, on_lost } = lock;
            let call = ReadyCall::new(service, request);
            let scope = LockScope::current();
            scope.excuse_drop();
            let call = CallerSpan::current().around(scope.instrument_as(on_lost, call));
            let task = tokio::spawn(call);
            state.set(State::Running { task, responder: Some(responder) });
        }
        match state.project() {
            StateProj::Begin { .. } => polled_after_end(),
            StateProj::InPlace { call } => {
                call.poll(cx).map_ok(|response| response.map(LockBody::unlocked))
            }
            StateProj::Running { task, responder } => match ready!(task.poll(cx)) {
                Ok(Ok(outcome)) => {
                    Poll::Ready(outcome.map(|response| response.map(LockBody::unlocked)))
                }
                Ok(Err(lost)) => {
                    let Some(responder) = responder.take() else { polled_after_end() };
                    Poll::Ready(Ok(responder
                        .respond(lost, Handler::Begun)
                        .map(LockBody::rejection)))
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
