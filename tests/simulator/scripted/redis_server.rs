//! A simulated Redis that a test can restart, for behaviour that the memory store does not have.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use distlock::LockClient;
use send_wrapper::SendWrapper;
use simulated_redis::{ConnectionId, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep};

use crate::connection::LATENCY;
use crate::seconds;

/// The server and its connections. The network's faults and outages do not strike these connections.
#[derive(Clone)]
pub(crate) struct RedisServer(SendWrapper<Rc<RefCell<State>>>);

struct State {
    server: Server,
    start: Instant,
    /// Where the replies go for each open connection. Removing an entry ends its connection.
    connections: BTreeMap<ConnectionId, UnboundedSender<Vec<u8>>>,
}

impl RedisServer {
    pub(crate) fn start() -> Self {
        let mut server = Server::new();
        // This gives the server an identity, by which a client can tell it from its successor.
        server.restart(EPOCH);
        let state = State { server, start: Instant::now(), connections: BTreeMap::new() };
        Self(SendWrapper::new(Rc::new(RefCell::new(state))))
    }

    /// A connected `LockClient` with default settings.
    pub(crate) async fn client(&self) -> LockClient {
        LockClient::connect("redis://simulated:6379/").await.unwrap()
    }

    /// Ends all connections. The server is back immediately, with a new identity and without its data.
    pub(crate) fn restart(&self) {
        let mut state = self.0.borrow_mut();
        let now = state.now();
        state.server.restart(now);
        state.connections.clear();
    }

    /// Opens a connection, and returns the client's end of it.
    pub(crate) fn open_socket(&self) -> DuplexStream {
        let ((near, far), (sender, replies)) = (duplex(SOCKET_BUFFER), unbounded_channel());
        let mut state = self.0.borrow_mut();
        let id = state.server.connect();
        state.connections.insert(id, sender);
        tokio::spawn(self.clone().serve(id, far, replies));
        near
    }

    async fn serve(
        self,
        id: ConnectionId,
        mut socket: DuplexStream,
        mut replies: UnboundedReceiver<Vec<u8>>,
    ) {
        let mut buffer = vec![0; SOCKET_BUFFER];
        loop {
            tokio::select! {
                biased;
                reply = replies.recv() => {
                    let Some(reply) = reply else { break };
                    if socket.write_all(&reply).await.is_err() {
                        break;
                    }
                }
                read = socket.read(&mut buffer) => {
                    let Ok(length @ 1..) = read else { break };
                    sleep(LATENCY).await;
                    self.0.borrow_mut().execute(id, &buffer[..length]);
                }
            }
        }
        let mut state = self.0.borrow_mut();
        state.connections.remove(&id);
        state.server.disconnect(id);
    }
}

impl State {
    fn execute(&mut self, id: ConnectionId, requests: &[u8]) {
        // A restart may have ended the connection while the requests were in flight.
        if !self.connections.contains_key(&id) {
            return;
        }
        self.server.receive(id, requests, self.now());
        for (to, reply) in self.server.take_output() {
            self.connections[&to].send(reply).expect("an open connection has a task");
        }
    }

    fn now(&self) -> Duration {
        EPOCH + self.start.elapsed()
    }
}

/// The server's time at the start of a test, counted from 1970.
const EPOCH: Duration = seconds(1_800_000_000);

const SOCKET_BUFFER: usize = 1 << 16;
