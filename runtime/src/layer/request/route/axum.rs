//! Reads what axum's router has found for a request.

use std::convert::Infallible;
use std::future::{Future, Ready, ready};
use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use axum::Router;
use axum::body::Body;
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{FromRequestParts, MatchedPath, OriginalUri, RawPathParams};
use http::request::Parts;
use http::{Extensions, Request, Response, Uri};
use tower_service::Service;

use super::{PathParameters, Route};
use crate::error::LockError;
use crate::layer::request::head::invalid;

pub(crate) const PATH_PARAMETERS: PathParameters = PathParameters::Known;

/// The path parameters, decoded by the router. Parameters of outer routers come first.
#[derive(Debug)]
pub(crate) struct Parameters(RawPathParams);

impl Parameters {
    pub(crate) fn find(&self, name: &str) -> Option<&str> {
        self.0.iter().filter(|(known, _)| *known == name).last().map(|(_, value)| value)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name)
    }
}

/// Reads what the router has stored in the request's extensions.
pub(crate) fn of_request(parts: &mut Parts) -> Result<Route, LockError> {
    match poll_once(RawPathParams::from_request_parts(parts, &())) {
        Some(Ok(parameters)) => {
            let parameters = Parameters(parameters);
            Ok(if parts.extensions.get::<MatchedPath>().is_some() {
                Route::Matched(parameters)
            } else if is_nested_service(&parts.extensions) {
                Route::NestedService(parameters)
            } else {
                Route::Unmatched(parameters)
            })
        }
        Some(Err(RawPathParamsRejection::InvalidUtf8InPathParam(_))) => {
            Err(invalid("a parameter of the path is not UTF-8".to_owned()))
        }
        Some(Err(_)) | None => Ok(Route::NoRouter),
    }
}

/// The URI with the prefixes that nested routers have removed.
pub(crate) fn whole_uri(parts: &Parts) -> &Uri {
    parts.extensions.get::<OriginalUri>().map_or(&parts.uri, |original| &original.0)
}

/// Whether a request without a [`MatchedPath`] goes to a service that was mounted by
/// [`Router::nest_service`], and not to a fallback.
///
/// axum stores the path of a nested service in a private extension, but an inner router prepends
/// that path to its own `MatchedPath`. So this sends a copy of the extensions through a router
/// whose only route is `/`, and checks for a prefix.
fn is_nested_service(extensions: &Extensions) -> bool {
    static INNER: LazyLock<Router> =
        LazyLock::new(|| Router::new().route_service("/", EchoExtensions));
    let mut request = Request::new(Body::empty());
    *request.extensions_mut() = extensions.clone();
    // When in doubt it counts as nested, so that the request is locked or rejected.
    let Some(Ok(response)) = poll_once(INNER.clone().call(request)) else { return true };
    response.extensions().get::<MatchedPath>().is_none_or(|path| path.as_str() != "/")
}

/// Answers with the extensions of the request. A handler would be shorter, and take far longer to compile.
#[derive(Clone)]
struct EchoExtensions;

impl Service<Request<Body>> for EchoExtensions {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let mut response = Response::new(Body::empty());
        *response.extensions_mut() = request.into_parts().0.extensions;
        ready(Ok(response))
    }
}

/// Polls `future` once, for axum futures that are always ready.
fn poll_once<F: Future>(future: F) -> Option<F::Output> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}
