//! Makes the body of a gRPC request fail if its client has not sent all of it.
//!
//! tonic reads a stream that was reset with `CANCEL` as complete, and hyper before 1.13 one that was
//! reset with `NO_ERROR`. A method that outlives its client would then commit a part of an upload as
//! the whole.

use std::any::Any;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum_core::body::Body as AxumBody;
use bytes::Bytes;
use http::Request;
use http_body::{Body, Frame, SizeHint};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self, Receiver, Sender};
use tonic::body::Body as TonicBody;
use tonic::{Code, Status};

use super::request::interruption::Interruption;
use super::response::protocol::Protocol;

/// Wraps the body of a gRPC request. Send on the result when the method has responded: dropping it
/// says that the request was dropped.
///
/// The inner service expects a `B`, so this works only for the two types that can contain any body.
pub(super) fn watch<B: 'static>(mut request: Request<B>) -> (Request<B>, Option<Sender<()>>) {
    if matches!(Protocol::of(request.headers()), Protocol::Http) {
        return (request, None);
    }
    let (sender, responded) = oneshot::channel();
    let interruption = Interruption::of(request.extensions_mut());
    let upload = |body| {
        interruption.guard(Upload { body, responded, is_end_in_doubt: false }, Status::aborted)
    };
    let body: &mut dyn Any = request.body_mut();
    if let Some(body) = body.downcast_mut::<TonicBody>() {
        *body = TonicBody::new(upload(mem::take(body)));
    } else if let Some(body) = body.downcast_mut::<AxumBody>() {
        *body = AxumBody::new(upload(TonicBody::new(mem::take(body))));
    }
    (request, Some(sender))
}

struct Upload {
    body: TonicBody,
    responded: Receiver<()>,
    is_end_in_doubt: bool,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let aborted = || Err(Status::aborted("the call ended before its request was complete"));
        if mem::take(&mut self.is_end_in_doubt) {
            self.body = TonicBody::empty();
            let was_dropped = self.responded.try_recv() == Err(TryRecvError::Closed);
            return Poll::Ready(was_dropped.then(aborted));
        }
        match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Err(status)) if is_reset(&status) => Poll::Ready(Some(aborted())),
            // Either a reset with `NO_ERROR`, or a body that never announces its end. After a
            // reset, hyper drops the request as soon as it is pending.
            None if !self.body.is_end_stream() => {
                self.is_end_in_doubt = true;
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            frame => Poll::Ready(frame),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Whether `status` reports that the stream was reset. tonic gives a reset with `NO_ERROR` the code
/// `Internal`. Only the message tells that from the error of a layer further out, which is passed on.
fn is_reset(status: &Status) -> bool {
    status.code() == Code::Cancelled
        || status.code() == Code::Internal && status.message().starts_with("h2 protocol error")
}
