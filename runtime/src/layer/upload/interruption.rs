//! Fails the upload of a gRPC call when the layer ends its response with trailers.
//!
//! Unlike a reset, trailers leave the upload open, and the client then closes it as if it were
//! complete. A task that reads it would commit a part as the whole, without the lock.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use http::Extensions;
use http_body::{Body, Frame, SizeHint};

use crate::util::mutex::Mutex;

/// Shared by all layers of one request, through its extensions.
#[derive(Clone, Default)]
pub(crate) struct Interruption(Arc<Mutex<State>>);

impl Interruption {
    pub(crate) fn of(extensions: &mut Extensions) -> Self {
        let shared = extensions.get::<Self>().cloned().unwrap_or_default();
        extensions.insert(shared.clone());
        shared
    }

    /// Wraps `body`, so that it fails with `error` after an interruption.
    pub(crate) fn guard<B: Body>(self, body: B, error: fn(&'static str) -> B::Error) -> Guarded<B> {
        Guarded { body, interruption: self, error }
    }

    pub(crate) fn interrupt(&self) {
        let mut state = self.0.lock();
        state.is_interrupted = true;
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

pub(crate) struct Guarded<B: Body> {
    body: B,
    interruption: Interruption,
    error: fn(&'static str) -> B::Error,
}

impl<B: Body + Unpin> Body for Guarded<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        // Before the check, so that an end which the interruption caused never passes.
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        let mut state = self.interruption.0.lock();
        if state.is_interrupted {
            return Poll::Ready(Some(Err((self.error)("the lock of the call has ended"))));
        }
        state.reader = polled.is_pending().then(|| cx.waker().clone());
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[derive(Default)]
struct State {
    is_interrupted: bool,
    reader: Option<Waker>,
}
