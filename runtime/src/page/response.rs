//! Responses to requests for the page.

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Fuse};
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::{Response, StatusCode};
use http_body::{Body, Frame, SizeHint};

/// The future of [`LocksPage`](super::LocksPage).
///
/// # Cancel safety
///
/// Dropping the future only discards the response. A forced unlock in progress may or may not take
/// effect.
#[must_use = "futures do nothing unless polled"]
pub struct PageFuture(Fuse<BoxFuture<'static, Response<PageBody>>>);

impl PageFuture {
    pub(super) fn new(response: impl Future<Output = Response<PageBody>> + Send + 'static) -> Self {
        Self(response.boxed().fuse())
    }
}

impl Future for PageFuture {
    type Output = Result<Response<PageBody>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(cx).map(Ok)
    }
}

impl fmt::Debug for PageFuture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PageFuture").finish_non_exhaustive()
    }
}

/// The response body of [`LocksPage`](super::LocksPage).
#[derive(Debug)]
pub struct PageBody(Option<Bytes>);

impl Body for PageBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.take().map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.as_ref().map_or(0, |bytes| bytes.len() as u64))
    }
}

pub(super) fn respond(content_type: &'static str, body: impl Into<Bytes>) -> Response<PageBody> {
    let mut response = Response::new(PageBody(Some(body.into())));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// A plain-text error response.
pub(super) fn refuse(status: StatusCode, reason: impl Into<Bytes>) -> Response<PageBody> {
    let mut response = respond("text/plain; charset=utf-8", reason);
    *response.status_mut() = status;
    response
}

/// Keys are private and may contain anything, so nothing is cached, only the
/// page's own resources are loaded or run, and no other site can frame the page.
const SECURITY_HEADERS: [(HeaderName, &str); 6] = [
    (CACHE_CONTROL, "no-store"),
    (
        CONTENT_SECURITY_POLICY,
        "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'self'",
    ),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    (REFERRER_POLICY, "no-referrer"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (X_FRAME_OPTIONS, "SAMEORIGIN"),
];
