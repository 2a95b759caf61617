//! A client's connection to Redis.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use redis::aio::AsyncStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

use crate::network::{ConnectionId, Direction, Network};
use crate::restarts::Attempt;
use crate::world::{note, sim};

/// Connects `process`.
pub(crate) async fn open(process: usize) -> io::Result<Box<dyn AsyncStream + Send + Unpin>> {
    let attempt = Attempt::begin(process);
    let id = Network::connect(process).await?;
    let (sim, (inbox, arrived)) = (sim(), mpsc::unbounded_channel());
    sim.store.borrow_mut().accept(id, inbox.clone());
    sim.network.on_end(id, Direction::ToClient, Box::new(move || drop(inbox.send(Vec::new()))));
    let disconnect = move || crate::world::sim().store.borrow_mut().disconnect(id);
    sim.network.on_end(id, Direction::ToStore, Box::new(disconnect));
    Ok(Box::new(Socket { id, arrived, unread: Vec::new(), _attempt: attempt }))
}

struct Socket {
    id: ConnectionId,
    /// No bytes are the end of the connection.
    arrived: mpsc::UnboundedReceiver<Vec<u8>>,
    unread: Vec<u8>,
    _attempt: Attempt,
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            // The store may forget a connection without the client hearing of it.
            let Some(bytes) = ready!(self.arrived.poll_recv(context)) else { return Poll::Pending };
            self.unread = bytes;
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(self.unread.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let (id, sent) = (self.id, bytes.to_vec());
        note!("writes on {id}");
        let arrival = move || crate::store::receive(&sim(), id, &sent);
        sim().network.send(id, Direction::ToStore, Box::new(arrival));
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        note!("connection {} has ended", self.id);
        sim().network.close(self.id, Direction::ToStore);
    }
}
