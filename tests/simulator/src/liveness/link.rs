//! A Redis behind a link of limited bandwidth, which all connections share, in paused time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use fastrand::Rng;
use redis::aio::AsyncStream;
use simulated_redis::{ConnectionId, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::spawn_local;

use super::network::Clock;
use crate::store::EPOCH;

/// The link and its server. Only requests use up bandwidth, because replies are short.
pub(super) struct Link {
    pub(super) address: String,
    /// The bandwidth, in kilobits per second.
    pub(super) kilobits: Cell<u64>,
    /// How late each reply arrives.
    pub(super) lag_ms: Cell<u64>,
    /// The longest random delay of a request.
    pub(super) jitter_ms: Cell<u64>,
    is_dead: Cell<bool>,
    rng: RefCell<Rng>,
    clock: Clock,
    server: RefCell<Server>,
    /// Where the replies go for each open connection. Removing an entry ends its connection.
    connections: RefCell<BTreeMap<ConnectionId, UnboundedSender<Reply>>>,
    /// When the link will have carried all packets so far, in microseconds.
    idle_at_us: Cell<u64>,
    /// Takes the server's end of each new socket.
    accept: UnboundedSender<DuplexStream>,
}

/// When a reply arrives, in milliseconds, and its bytes.
type Reply = (u64, Vec<u8>);

impl Link {
    pub(super) fn start(address: &str, kilobits: u64, clock: Clock) -> Rc<Self> {
        let (accept, mut accepted) = unbounded_channel();
        let link = Rc::new(Self {
            address: address.to_owned(),
            kilobits: Cell::new(kilobits),
            lag_ms: Cell::new(0),
            jitter_ms: Cell::new(0),
            is_dead: Cell::new(false),
            rng: RefCell::new(Rng::with_seed(address.bytes().map(u64::from).sum())),
            clock,
            server: RefCell::default(),
            connections: RefCell::default(),
            idle_at_us: Cell::new(0),
            accept,
        });
        // The library connects in its own tasks, which cannot spawn a local one.
        let listener = Rc::clone(&link);
        spawn_local(async move {
            while let Some(socket) = accepted.recv().await {
                spawn_local(Rc::clone(&listener).serve(socket));
            }
        });
        link
    }

    pub(super) fn connect(&self) -> io::Result<Box<dyn AsyncStream + Send + Unpin>> {
        if self.is_dead.get() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (near, far) = duplex(SOCKET_BUFFER);
        self.accept.send(far).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(near))
    }

    pub(super) fn end_connections(&self) {
        self.connections.borrow_mut().clear();
    }

    pub(super) fn kill(&self) {
        self.is_dead.set(true);
        self.end_connections();
    }

    pub(super) fn has_key(&self, key: &str) -> bool {
        self.server.borrow().get(key, self.server_time()).is_some()
    }

    pub(super) fn flush_scripts(&self) {
        self.server.borrow_mut().flush_scripts();
    }

    pub(super) fn stall(&self, stall_ms: u64) {
        self.occupy(1_000 * stall_ms);
    }

    async fn serve(self: Rc<Self>, socket: DuplexStream) {
        let (id, (sender, mut replies)) = (self.server.borrow_mut().connect(), unbounded_channel());
        self.connections.borrow_mut().insert(id, sender);
        let (mut reader, mut writer) = split(socket);
        // Each connection has one packet on the link at a time, so they all get equal shares.
        let carry_requests = async {
            let mut packet = [0; PACKET];
            while let Ok(length @ 1..) = reader.read(&mut packet).await {
                let carried_at_ms = self.occupy(8_000 * length as u64 / self.kilobits.get());
                let jitter_ms = self.rng.borrow_mut().u64(..=self.jitter_ms.get());
                self.clock.until(carried_at_ms + jitter_ms).await;
                self.deliver(id, &packet[..length]);
            }
        };
        // As with TCP, a reply to a closed socket discards what the client had still to send.
        let carry_replies = async {
            while let Some((arrival_ms, reply)) = replies.recv().await {
                self.clock.until(arrival_ms).await;
                if writer.write_all(&reply).await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = carry_replies => {}
            () = carry_requests => {}
        }
        self.connections.borrow_mut().remove(&id);
        self.server.borrow_mut().disconnect(id);
    }

    /// Takes the link for its next free `time_us`. Returns the millisecond in which that time is over.
    fn occupy(&self, time_us: u64) -> u64 {
        self.idle_at_us.set(self.idle_at_us.get().max(1_000 * self.clock.now_ms()) + time_us);
        self.idle_at_us.get().div_ceil(1_000)
    }

    fn deliver(&self, id: ConnectionId, packet: &[u8]) {
        let mut server = self.server.borrow_mut();
        server.receive(id, packet, self.server_time());
        // The server records each command for traces, which this check does not have.
        server.take_commands();
        for (to, reply) in server.take_output() {
            if let Some(connection) = self.connections.borrow().get(&to) {
                // The connection may be about to end.
                let _ = connection.send((self.clock.now_ms() + self.lag_ms.get(), reply));
            }
        }
    }

    fn server_time(&self) -> Duration {
        EPOCH + Duration::from_millis(self.clock.now_ms())
    }
}

const PACKET: usize = 1_460;

const SOCKET_BUFFER: usize = 1 << 20;
