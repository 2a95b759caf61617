//! Responses to requests that did not get their lock, or lost it.

pub(crate) mod description;
pub(crate) mod grpc;
mod problem;
pub(crate) mod protocol;
pub(crate) mod rejection;

use bytes::Bytes;
use http::Response;
use http::header::RETRY_AFTER;

use self::protocol::Protocol;
use self::rejection::Rejection;
use crate::error::LockError;

impl Rejection {
    /// The layer's default response: `application/problem+json` for HTTP, a status for gRPC. An HTTP
    /// response has the [`LockError`] in its extensions. A gRPC response does not.
    ///
    /// The `google.rpc.ErrorInfo` in a gRPC status has the metadata entry `type`, with a value such as
    /// `urn:distlock:busy`. A status that ends a stream has these details too.
    #[must_use]
    pub fn response(&self) -> Response<Bytes> {
        let description = self.describe();
        match self.protocol() {
            Protocol::Grpc { content_type } => grpc::response(self, &description, content_type),
            Protocol::Http => problem::response(self, &description),
        }
    }

    /// Prepares the `response` of `if_busy` for sending.
    pub(crate) fn complete_fallback<B>(&self, mut response: Response<B>) -> Response<B> {
        // It may be built from the default response, but middleware must not format it again.
        response.extensions_mut().remove::<LockError>();
        // On a redirect, the header would ask the HTTP client to wait before following it.
        if response.status().as_u16() >= 400
            && let Some(delay) = problem::retry_after(self)
        {
            response.headers_mut().entry(RETRY_AFTER).or_insert(delay);
        }
        response
    }
}
