//! Responses to requests that did not get their lock, or lost it.

pub(crate) mod description;
pub(crate) mod grpc;
mod problem;
pub(crate) mod protocol;
pub(crate) mod rejection;

use bytes::Bytes;
use http::Response;

use self::protocol::Protocol;
use self::rejection::Rejection;

impl Rejection {
    /// The layer's default response: `application/problem+json` for HTTP, a status for gRPC.
    #[must_use]
    pub fn response(&self) -> Response<Bytes> {
        let description = self.describe();
        match self.protocol() {
            Protocol::Grpc { content_type } => grpc::response(self, &description, content_type),
            Protocol::Http => problem::response(self, &description),
        }
    }
}
