//! Merges the writes of requests that are sent at the same moment.
//!
//! On a runtime with several threads the task that writes runs right after the task that woke it. So each of
//! many requests would go in a write of its own, and wake the server. Where many requests are under way, a
//! write therefore yields to the tasks that are ready, twice. Without `TCP_NODELAY` the kernel would merge
//! them, too, but hold each of them back until the last reply has come: a round trip.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::yield_now;

use super::in_flight::InFlight;

/// A stream to the server, whose requests `in_flight` counts.
#[derive(Debug)]
pub(crate) struct MergingStream<S> {
    stream: S,
    in_flight: Arc<InFlight>,
    /// Whether something was written since the last read, so that a reply is expected.
    is_reply_due: bool,
    /// How many times the present write has yielded.
    yields: u8,
}

impl<S> MergingStream<S> {
    pub(crate) fn new(stream: S, in_flight: Arc<InFlight>) -> Self {
        Self { stream, in_flight, is_reply_due: false, yields: 0 }
    }

    /// Ready when it is time to write.
    fn poll_may_write(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let may_yield =
            !self.in_flight.take_urgency() && self.is_reply_due && self.yields < MOST_YIELDS;
        // Safe while a reply is due: if another task blocks this thread, the reply wakes the I/O
        // task on another thread.
        if may_yield && self.in_flight.under_way() >= MANY {
            self.yields += 1;
            // One poll of `yield_now` schedules this task behind the tasks that are ready.
            let _ = pin!(yield_now()).poll(context);
            return Poll::Pending;
        }
        self.yields = 0;
        self.is_reply_due = true;
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MergingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if buffer.filled().len() > before {
            self.is_reply_due = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MergingStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_may_write(context));
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_may_write(context));
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The number of requests in flight from which writes yield. With fewer, tasks are rarely ready at
/// the same moment. Measured on two threads: throughput rises by a sixth with 16 tasks, but would
/// fall by a fifth with 8.
const MANY: usize = 10;

/// How often a write yields. Measured: the second yield gains as much as the first.
const MOST_YIELDS: u8 = 2;

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;
    use crate::backend::redis::command::role::Role;

    #[tokio::test]
    async fn a_write_gives_way_where_many_requests_are_under_way_and_an_answer_is_due() {
        let (stream, mut server) = duplex(64);
        let in_flight = InFlight::new(Duration::from_secs(1));
        let mut merging = MergingStream::new(stream, Arc::clone(&in_flight));
        for _ in 1..MANY {
            in_flight.begin(Role::Harmless);
        }
        for _ in 0..2 {
            assert_eq!(write(&mut merging).await, Poll::Ready(4));
        }
        in_flight.begin(Role::Harmless);
        for _ in 0..2 {
            for _ in 0..MOST_YIELDS {
                assert_eq!(write(&mut merging).await, Poll::Pending);
            }
            assert_eq!(write(&mut merging).await, Poll::Ready(4));
        }

        // With no reply to come, nothing would wake the write on another thread.
        server.write_all(b"PONG").await.unwrap();
        merging.read_exact(&mut [0; 4]).await.unwrap();
        assert_eq!(write(&mut merging).await, Poll::Ready(4));
    }

    #[tokio::test]
    async fn an_urgent_write_does_not_yield() {
        let (stream, _server) = duplex(64);
        let in_flight = InFlight::new(Duration::from_secs(1));
        let mut merging = MergingStream::new(stream, Arc::clone(&in_flight));
        for _ in 0..MANY {
            in_flight.begin(Role::Harmless);
        }
        assert_eq!(write(&mut merging).await, Poll::Ready(4));

        in_flight.hurry();

        assert_eq!(write(&mut merging).await, Poll::Ready(4));
        assert_eq!(write(&mut merging).await, Poll::Pending, "only the next one is urgent");
    }

    /// Polls a write once.
    async fn write(merging: &mut MergingStream<DuplexStream>) -> Poll<usize> {
        poll_fn(|context| {
            let written = Pin::new(&mut *merging).poll_write(context, b"PING");
            Poll::Ready(written.map(Result::unwrap))
        })
        .await
    }
}
