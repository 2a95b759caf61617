//! The layer's decision for one request: lock it, run it unlocked, or reject it.

use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http::request::Parts;

use super::request::deadline::time_left;
use super::request::head::RequestHead;
use super::request::route::Route;
use super::response::description::{Circumstances, Handler, MountPoint, WaitLimit};
use super::response::protocol::Protocol;
use super::response::rejection::{HeadCopy, Rejection};
use super::settings::LayerSettings;
use crate::call::acquire::Acquire;
use crate::error::{LockError, LockErrorKind};

pub(crate) enum Decision {
    Lock {
        acquire: Acquire,
        responder: Responder,
    },
    Reject(Response<Bytes>),
    RunUnlocked,
    /// The request matches no route.
    RunUnmatched(Arc<LayerSettings>),
}

/// Builds the response for a request that did not get its lock, or lost it.
pub(crate) struct Responder {
    settings: Arc<LayerSettings>,
    protocol: Protocol,
    /// Only kept for [`LockLayer::on_rejected`](super::LockLayer::on_rejected).
    head: Option<Box<HeadCopy>>,
    mount_point: MountPoint,
    wait_limit: WaitLimit,
}

impl Decision {
    /// Decides how to handle the request with the head `parts`. Nothing is sent to the store before
    /// the returned [`Acquire`] is polled.
    #[cfg_attr(not(feature = "axum"), allow(clippy::needless_pass_by_ref_mut))]
    pub(crate) fn new(settings: &Arc<LayerSettings>, parts: &mut Parts) -> Self {
        let methods = settings.methods.as_ref();
        let is_listed = methods.is_none_or(|methods| methods.contains(&parts.method));
        if !settings.is_enabled || !is_listed {
            return Self::RunUnlocked;
        }
        #[cfg(feature = "axum")]
        let route = super::request::axum::route(parts);
        #[cfg(not(feature = "axum"))]
        let route = Ok(Route::NoRouter);
        let mount_point = match route {
            Ok(Route::Unmatched(_)) if !settings.locks_unmatched => {
                return Self::RunUnmatched(Arc::clone(settings));
            }
            Ok(Route::Matched(_)) | Err(_) => MountPoint::Route,
            Ok(Route::NestedService(_) | Route::NoRouter | Route::Unmatched(_)) => {
                MountPoint::Unrouted
            }
        };
        let protocol = Protocol::of(&parts.headers);
        let mut wait_limit = WaitLimit::Setting;
        let Some(outcome) = acquire(settings, route, parts, &protocol, &mut wait_limit).transpose()
        else {
            return Self::RunUnlocked;
        };
        let responder = Responder::new(settings, parts, protocol, mount_point, wait_limit);
        match outcome {
            Ok(acquire) => Self::Lock { acquire, responder },
            Err(error) => Self::Reject(responder.respond(error, Handler::NotBegun)),
        }
    }
}

/// Prepares to acquire the lock of a request; `None` if [`LockLayer::when`](super::LockLayer::when)
/// leaves the request out. Sets `wait_limit` if the deadline of the request shortens the wait.
fn acquire(
    settings: &LayerSettings,
    route: Result<Route, LockError>,
    parts: &Parts,
    protocol: &Protocol,
    wait_limit: &mut WaitLimit,
) -> Result<Option<Acquire>, LockError> {
    let route = route?;
    let head = RequestHead::new(parts, &route);
    if settings.filter.as_ref().is_some_and(|filter| !filter(&head)) {
        return Ok(None);
    }
    let key = settings.key.key(&head)?;
    let mut request = settings.client.lock(key).options(settings.options.clone());
    match time_left(parts, protocol) {
        Some(left) if left.is_zero() => {
            *wait_limit = WaitLimit::RequestDeadline;
            let text = "the request's own deadline has passed";
            return Err(LockError::new(LockErrorKind::Timeout, text));
        }
        Some(left) if left < request.settings()?.wait() => {
            *wait_limit = WaitLimit::RequestDeadline;
            request = request.wait(left);
        }
        _ => {}
    }
    Ok(Some(request.start().on_unavailable(settings.on_unavailable)))
}

impl Responder {
    fn new(
        settings: &Arc<LayerSettings>,
        parts: &Parts,
        protocol: Protocol,
        mount_point: MountPoint,
        wait_limit: WaitLimit,
    ) -> Self {
        let head = settings.on_rejected.as_ref().map(|_| {
            Box::new(HeadCopy {
                method: parts.method.clone(),
                uri: parts.uri.clone(),
                headers: parts.headers.clone(),
            })
        });
        Self { settings: Arc::clone(settings), protocol, head, mount_point, wait_limit }
    }

    pub(crate) fn settings(&self) -> &LayerSettings {
        &self.settings
    }

    /// Logs `error` and builds the response.
    pub(crate) fn respond(self, error: LockError, handler: Handler) -> Response<Bytes> {
        let Self { settings, protocol, head, mount_point, wait_limit } = self;
        let circumstances = Circumstances { handler, mount_point, wait_limit };
        let head = head.map_or_else(HeadCopy::default, |head| *head);
        let rejection =
            Rejection::new(error, circumstances, protocol, head).disclosing(settings.disclosure);
        rejection.report();
        match &settings.on_rejected {
            Some(on_rejected) => on_rejected(&rejection),
            None => rejection.response(),
        }
    }
}
