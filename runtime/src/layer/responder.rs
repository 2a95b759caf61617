//! Answers a request that did not get its lock, or lost it.

use std::sync::Arc;

use axum_core::body::Body as AxumBody;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderMap, Response};

use super::request::head::invalid;
use super::response::description::{Circumstances, Handler, Limit, MountPoint};
use super::response::grpc::GRPC_STATUS;
use super::response::protocol::Protocol;
use super::response::rejection::{HeadCopy, Rejection};
use super::settings::{Hold, LayerSettings};
use super::upload::interruption::Interruption;
use super::upload::pace::TOO_SLOW;
use crate::error::{LockError, LockErrorKind};

/// Builds the response for a request that did not get its lock, or lost it.
pub(crate) struct Responder {
    settings: Arc<LayerSettings>,
    pub(super) protocol: Protocol,
    /// Only kept for `if_busy` and `on_rejected`.
    head: Option<Box<HeadCopy>>,
    mount_point: MountPoint,
    /// Whether the request matches no route, so that its path may not exist.
    pub(crate) is_unknown: bool,
    pub(super) limit: Limit,
    /// Whether the request's method is not a safe one, such as `GET`.
    pub(crate) may_write: bool,
    /// Only set for a gRPC call whose response will hold the lock.
    interruption: Option<Interruption>,
}

impl Responder {
    pub(super) fn new(
        settings: &Arc<LayerSettings>,
        parts: &mut Parts,
        mount_point: MountPoint,
        is_unknown: bool,
    ) -> Self {
        let protocol = Protocol::of(&parts.headers);
        let head = (settings.if_busy.is_some() || settings.on_rejected.is_some()).then(|| {
            Box::new(HeadCopy {
                method: parts.method.clone(),
                uri: parts.uri.clone(),
                headers: parts.headers.clone(),
            })
        });
        let interruption = (protocol.has_trailers() && matches!(settings.hold, Hold::UntilBodyEnd))
            .then(|| Interruption::of(&mut parts.extensions));
        let settings = Arc::clone(settings);
        Self {
            settings,
            protocol,
            head,
            mount_point,
            is_unknown,
            limit: Limit::Wait,
            may_write: !parts.method.is_safe(),
            interruption,
        }
    }

    pub(crate) fn settings(&self) -> &LayerSettings {
        &self.settings
    }

    /// Whether the client reads a status from the trailers of a response with these `headers`.
    pub(crate) fn can_use_trailers(&self, headers: &HeaderMap) -> bool {
        self.protocol.has_trailers() && Protocol::of(headers).has_trailers()
    }

    /// Logs `error` and builds the response.
    pub(crate) fn respond(self, error: LockError, handler: Handler) -> Response<AxumBody> {
        let (rejection, settings) = self.reject(error, handler);
        let custom = settings.on_rejected.as_ref().map(|respond| respond(&rejection));
        custom.unwrap_or_else(|| rejection.response()).map(AxumBody::from)
    }

    /// Like [`respond`](Self::respond), for the `error` with which this layer's own lock was refused.
    /// No other error may reach `if_busy`.
    pub(crate) fn respond_to_refusal(self, error: LockError) -> Response<AxumBody> {
        match self.settings.if_busy.clone() {
            Some(if_busy) if error.is_busy() && matches!(self.protocol, Protocol::Http) => {
                let (rejection, _) = self.reject(error, Handler::NotBegun);
                rejection.complete_fallback(if_busy(&rejection))
            }
            _ => self.respond(error, Handler::NotBegun),
        }
    }

    /// Rejects a request that exceeded `limit` before it had its lock.
    pub(crate) fn respond_to_limit(mut self, limit: Limit) -> Response<AxumBody> {
        let timeout = |text| LockError::new(LockErrorKind::Timeout, text);
        let error = match limit {
            Limit::BodySize => {
                let text = "the request body exceeds max_body_size, or the limit of an outer layer";
                invalid(text.to_owned()).with_status(413)
            }
            Limit::BodyTimeout if self.settings.needs_whole_body => {
                let text = "the request body did not arrive within body_timeout; if it is a \
                            stream, exclude it with buffer_when(..)";
                timeout(text).with_status(408)
            }
            Limit::BodyTimeout => timeout(TOO_SLOW).with_status(408),
            Limit::BodyIncomplete => {
                invalid("the request body broke off, or is malformed".to_owned()).with_status(400)
            }
            Limit::RequestDeadline | Limit::Wait => {
                timeout("the request's own deadline has passed")
            }
        };
        self.limit = limit;
        self.respond(error, Handler::NotBegun)
    }

    /// Logs `error`, fails the upload, and builds the trailers that end a gRPC stream.
    pub(crate) fn trailers(self, error: LockError) -> HeaderMap {
        if let Some(interruption) = &self.interruption {
            interruption.interrupt();
        }
        let (rejection, settings) = self.reject(error, Handler::Begun);
        let custom = settings.on_rejected.as_ref().map(|respond| respond(&rejection));
        let custom = custom.filter(|response| response.headers().contains_key(GRPC_STATUS));
        let mut trailers = custom.unwrap_or_else(|| rejection.response()).into_parts().0.headers;
        trailers.remove(CONTENT_LENGTH);
        trailers.remove(CONTENT_TYPE);
        trailers
    }

    /// Logs `error`. Returns it as a rejection, with the settings that say how to answer it.
    fn reject(self, error: LockError, handler: Handler) -> (Rejection, Arc<LayerSettings>) {
        let Self { settings, protocol, head, mount_point, limit, .. } = self;
        let error =
            if limit == Limit::RequestDeadline { error.without_advice_to_wait() } else { error };
        let circumstances = Circumstances { handler, mount_point, limit };
        let head = head.map_or_else(HeadCopy::default, |head| *head);
        let rejection =
            Rejection::new(error, circumstances, protocol, head).disclosing(settings.disclosure);
        rejection.report();
        (rejection, settings)
    }
}
