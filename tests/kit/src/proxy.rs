//! A TCP proxy in front of a server, which injects network faults.
//!
//! It runs on its own thread, so it keeps working while the test's runtime is blocked, paused or
//! gone. Faults for single requests rely on the Redis protocol: a rule gives the first words of a
//! request, such as `"SET"` or `"CLIENT KILL"`, and applies to the next matching request on any
//! connection. As with real TCP, nothing is lost from the middle of a stream: after a dropped
//! reply, nothing more arrives on that connection.
//!
//! Rules skip what a `LockClient` sends to try a server: the self-test, and the probes of permissions,
//! sharding and messages. These use the same commands as a lock, and would take a fault meant for one.

mod gate;
mod link;
mod rules;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use self::rules::{RequestFault, Shared};
use super::port::{free_port, stop_listening};

pub use self::gate::Gate;

/// A running proxy. It starts without a fault; its connections end with it.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    socket_orders: Option<UnboundedSender<SocketOrder>>,
    thread: Option<JoinHandle<()>>,
}

/// A command for the listening socket, with a channel that signals completion.
#[derive(Debug)]
enum SocketOrder {
    Close(mpsc::Sender<()>),
    Open(mpsc::Sender<()>),
}

impl Proxy {
    /// Starts a proxy in front of a Redis server.
    pub fn start(upstream: SocketAddr) -> Self {
        Self::start_on(free_port(), upstream)
    }

    /// Like `start`, on a `port` that the server had to know beforehand.
    pub(crate) fn start_on(port: u16, upstream: SocketAddr) -> Self {
        Self::start_as(port, upstream, Shared::new(false))
    }

    /// Starts a proxy for any other protocol. It supports all faults except those for single
    /// requests.
    pub fn blind(upstream: SocketAddr) -> Self {
        Self::start_as(free_port(), upstream, Shared::new(true))
    }

    fn start_as(port: u16, upstream: SocketAddr, shared: Shared) -> Self {
        let address = (Ipv4Addr::LOCALHOST, port).into();
        let shared = Arc::new(shared);
        let (socket_orders, commands) = unbounded_channel();
        let for_thread = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name("proxy".to_owned())
            .spawn(move || {
                let runtime = runtime::Builder::new_current_thread().enable_all().build();
                runtime.expect("a runtime").block_on(serve(
                    address,
                    upstream,
                    &for_thread,
                    commands,
                ));
            })
            .expect("a thread");
        let proxy =
            Self { address, shared, socket_orders: Some(socket_orders), thread: Some(thread) };
        proxy.order_socket(SocketOrder::Open);
        proxy
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL for a client of a Redis server behind the proxy.
    pub fn url(&self) -> String {
        format!("redis://{}/", self.address)
    }

    /// Every request so far, over all connections, its words joined by blanks; long words are cut.
    pub fn requests(&self) -> Vec<String> {
        self.shared.rules().requests.clone()
    }

    /// How many connections were accepted so far.
    pub fn connections(&self) -> usize {
        self.shared.state().accepted
    }

    /// The first bytes of each connection that was opened into a [black hole](Self::blackhole).
    pub fn swallowed_greetings(&self) -> Vec<Vec<u8>> {
        self.shared.rules().swallowed_greetings.clone()
    }

    // Faults of the whole network; `heal` ends them.

    /// From now on every request arrives at the server this much later.
    pub fn delay_requests(&self, delay: Duration) {
        self.shared.rules().delay_requests = delay;
    }

    /// From now on everything from the server arrives this much later.
    pub fn delay_replies(&self, delay: Duration) {
        self.shared.rules().delay_replies = delay;
    }

    /// From now on at most this many bytes a second pass, per connection and direction.
    pub fn throttle(&self, bytes_per_second: u32) {
        self.shared.rules().bytes_per_second = Some(bytes_per_second);
    }

    /// Holds back traffic in both directions; connections stay open. `heal` delivers it, as when a
    /// network recovers before TCP times out.
    pub fn stall(&self) {
        self.shared.change(|state| state.stalled = true);
    }

    /// Swallows what is sent, both ways; connections stay open, new ones are accepted. A connection
    /// that was open meanwhile stays dead after `heal`, as when a firewall has forgotten it.
    pub fn blackhole(&self) {
        self.shared.change(|state| {
            state.blackhole = true;
            state.holes += 1;
        });
    }

    /// From now on new connections lead to another server. Open ones are left alone.
    pub fn lead_to(&self, upstream: SocketAddr) {
        self.shared.change(|state| state.upstream = Some(upstream));
    }

    /// From now on a connection dies once it has been idle longer than `after`, as if a firewall
    /// had forgotten it: it stays open, but nothing passes.
    pub fn forget_idle(&self, after: Duration) {
        self.shared.rules().forget_idle = Some(after);
    }

    /// Refuses new connections; open ones are left alone. Returns once the listener is closed.
    pub fn refuse(&self) {
        self.order_socket(SocketOrder::Close);
    }

    /// Closes all connections (FIN). New ones are accepted.
    pub fn cut(&self) {
        self.shared.change(|state| {
            state.reset = false;
            state.cuts += 1;
        });
    }

    /// Resets all connections (RST). New ones are accepted.
    pub fn reset(&self) {
        self.shared.change(|state| {
            state.reset = true;
            state.cuts += 1;
        });
    }

    /// Ends all lasting faults, and discards the rules for single requests that have not matched.
    pub fn heal(&self) {
        self.shared.rules().heal();
        self.shared.change(|state| {
            state.blackhole = false;
            state.stalled = false;
            state.upstream = None;
        });
        self.order_socket(SocketOrder::Open);
    }

    // Faults of one request.

    /// Until `heal`, rules also match the self-test and the probes.
    pub fn include_self_test(&self) {
        self.shared.rules().includes_self_test = true;
    }

    /// The server runs the next such request; its reply is lost, and the connection is dead from then
    /// on but stays open: the client learns of it by its own time-out only.
    pub fn drop_next_reply(&self, command: &str) {
        self.next(command, RequestFault::Silence);
    }

    /// The server runs the next such request; its reply is lost, since the connection is cut.
    pub fn cut_at_next_reply(&self, command: &str) {
        self.next(command, RequestFault::CutReply);
    }

    /// The connection is cut at the next such request, which the server never sees.
    pub fn cut_at_next_request(&self, command: &str) {
        self.next(command, RequestFault::CutRequest);
    }

    /// The reply to the next such request, and what follows it on its connection, comes this late.
    pub fn delay_next_reply(&self, command: &str, delay: Duration) {
        self.next(command, RequestFault::DelayReply(delay));
    }

    /// The next such request, and what follows it on its connection, arrives this late.
    pub fn delay_next_request(&self, command: &str, delay: Duration) {
        self.next(command, RequestFault::DelayRequest(delay));
    }

    /// The server runs the next such request; its reply waits until the test opens the gate.
    pub fn hold_next_reply(&self, command: &str) -> Gate {
        let gate = Gate::new(format!("reply to {command}"));
        self.next(command, RequestFault::HoldReply(gate.waiter()));
        gate
    }

    /// The next such request waits in front of the server until the test opens the gate.
    pub fn hold_next_request(&self, command: &str) -> Gate {
        let gate = Gate::new(format!("request {command}"));
        self.next(command, RequestFault::HoldRequest(gate.waiter()));
        gate
    }

    /// The next such request gets this reply, such as `"-LOADING Redis is loading"`, and the server
    /// never sees it.
    pub fn answer_next(&self, command: &str, reply: &str) {
        self.next(command, RequestFault::Answer(format!("{reply}\r\n").into_bytes()));
    }

    /// From now on every such request gets this reply, and the server sees none of them.
    pub fn answer_all(&self, command: &str, reply: &str) {
        self.shared.rules().answer_all(command, format!("{reply}\r\n").into_bytes());
    }

    fn next(&self, command: &str, fault: RequestFault) {
        self.shared.rules().add(command, fault);
    }

    fn order_socket(&self, command: impl FnOnce(mpsc::Sender<()>) -> SocketOrder) {
        let (done, is_done) = mpsc::channel();
        let socket_orders = self.socket_orders.as_ref().expect("taken at drop only");
        let _ = socket_orders.send(command(done));
        is_done.recv().expect("the proxy's thread has panicked: see above");
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        drop(self.socket_orders.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Accepts connections until the handle is gone.
async fn serve(
    address: SocketAddr,
    upstream: SocketAddr,
    shared: &Arc<Shared>,
    mut socket_orders: UnboundedReceiver<SocketOrder>,
) {
    let mut listener: Option<TcpListener> = None;
    loop {
        let accept = async {
            match &listener {
                Some(listener) => listener.accept().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // A pending `Close` must win over a connection that arrives at the same time.
            biased;
            order = socket_orders.recv() => {
                match (&order, listener.take()) {
                    (Some(SocketOrder::Open(_)), Some(open)) => listener = Some(open),
                    (Some(SocketOrder::Open(_)), None) => {
                        let bound = TcpListener::bind(address).await;
                        listener = Some(bound.expect("the port of the proxy is still free"));
                    }
                    (_, Some(open)) => stop_listening(open),
                    (_, None) => {}
                }
                let Some(SocketOrder::Close(done) | SocketOrder::Open(done)) = order else { return };
                let _ = done.send(());
            }
            accepted = accept => {
                if let Ok((client, _)) = accepted {
                    // Create the link before counting it: a test that sees the count may cut the
                    // connection at once.
                    let link = link::run(client, upstream, Arc::clone(shared));
                    shared.change(|state| state.accepted += 1);
                    tokio::spawn(link);
                }
            }
        }
    }
}
