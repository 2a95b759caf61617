//! Lets the read-ahead of a gRPC call resume when its client has left, although the handler owns the body.
//!
//! Unread data uses up the window of an HTTP/2 connection, even after a reset, and so stalls the connection's other
//! calls. Dropping the body would free the window too. But a task that outlives the handler may still read, and
//! would take the missing data for the end of the upload.

use std::future::poll_fn;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use axum_core::body::Body as AxumBody;
use bytes::Bytes;
use futures_util::lock::Mutex;
use http_body::{Body, Frame, SizeHint};

use super::read_ahead::ReadAhead;
use crate::layer::body::BoxError;

/// The layer's access to a request body that it has passed on.
#[derive(Clone)]
pub(crate) struct SharedBody {
    /// Weak, so that the handler can still drop its body, which frees the window.
    body: Weak<Mutex<ReadAhead>>,
    /// How many bytes the layer may still read ahead.
    pub(super) room: usize,
}

/// The handler's side. Its mutex is held while the body of an outer layer is polled, which has such a mutex too. So
/// both sides only ever try to lock it, and no thread can be stuck there.
struct Reader(Arc<Mutex<ReadAhead>>);

impl SharedBody {
    /// Replaces `body` by one that yields the same data.
    pub(crate) fn new(body: &mut AxumBody) -> Self {
        let reader = Reader(Arc::new(Mutex::new(ReadAhead::new(mem::take(body), 0))));
        let shared = Self { body: Arc::downgrade(&reader.0), room: 0 };
        *body = AxumBody::new(reader);
        shared
    }

    /// Reads as much as there is room for, and keeps it for the handler's side.
    pub(super) async fn read_ahead(self) {
        poll_fn(|cx| {
            let Some(body) = self.body.upgrade() else { return Poll::Ready(()) };
            let Some(mut body) = body.try_lock() else { return try_again(cx) };
            body.set_max_size(self.room);
            pin!(body.fill()).poll(cx).map(drop)
        })
        .await;
    }
}

impl Body for Reader {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(mut body) = self.0.try_lock() else { return try_again(cx) };
        Pin::new(&mut *body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.0.try_lock().is_some_and(|body| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.try_lock().map(|body| body.size_hint()).unwrap_or_default()
    }
}

/// The other side holds the mutex only for one poll.
fn try_again<T>(cx: &Context<'_>) -> Poll<T> {
    cx.waker().wake_by_ref();
    Poll::Pending
}
