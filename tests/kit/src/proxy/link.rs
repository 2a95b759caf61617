//! One connection through the proxy.

use std::collections::VecDeque;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{self, Instant};

use super::super::resp::{Role, frame_length, role, words};
use super::gate::GateWaiter;
use super::rules::{RequestFault, Shared};

/// Carries one connection until an end closes it or the test cuts it.
///
/// Reads the fault counters when called, so a cut before the first poll still applies.
pub(super) fn run(
    client: TcpStream,
    upstream: SocketAddr,
    shared: Arc<Shared>,
) -> impl Future<Output = ()> + Send {
    let (cuts, holes, upstream) = {
        let state = shared.state();
        (state.cuts, state.holes, state.upstream.unwrap_or(upstream))
    };
    carry(client, upstream, shared, (cuts, holes))
}

async fn carry(
    mut client: TcpStream,
    upstream: SocketAddr,
    shared: Arc<Shared>,
    (cuts, holes): (usize, usize),
) {
    let mut state = shared.watch();
    let carry = async {
        if shared.state().blackhole {
            let mut greeting = [0; 16];
            if let Ok(length @ 1..) = client.peek(&mut greeting).await {
                shared.rules().swallowed_greetings.push(greeting[..length].to_vec());
            }
            pending::<()>().await;
        }
        let Ok(mut server) = TcpStream::connect(upstream).await else { return };
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        let link = Link { shared: &shared, holes, progress: Mutex::default() };
        let (client_reader, client_writer) = client.split();
        let (server_reader, server_writer) = server.split();
        tokio::select! {
            () = link.carry_requests(client_reader, server_writer) => {}
            () = link.carry_replies(server_reader, client_writer) => {}
        }
        // Neither end may learn over a dead connection that the other has gone.
        if link.is_dead() {
            pending::<()>().await;
        }
    };
    tokio::select! {
        // The cut comes first. Otherwise a proxy that runs late could still forward data after it.
        biased;
        // The handle outlives its connections, so this waits for a cut and nothing else.
        _ = state.wait_for(|state| state.cuts != cuts) => {}
        () = carry => {}
    }
    if shared.state().cuts != cuts && shared.state().reset {
        let _ = client.set_zero_linger();
    }
}

struct Link<'a> {
    shared: &'a Shared,
    /// The value of `State::holes` when the connection was accepted.
    holes: usize,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    /// The requests that have no reply yet, oldest first.
    open: VecDeque<Open>,
    silent: bool,
    subscribed: bool,
    /// When the connection last carried data.
    used_at: Option<Instant>,
}

struct Open {
    fault: Option<RequestFault>,
    /// How many confirmations are still due, if the request changes subscriptions.
    confirmations: usize,
}

/// A request, reply or chunk of bytes that is queued for delivery.
struct Transfer {
    bytes: Vec<u8>,
    due: Instant,
    gate: Option<GateWaiter>,
    /// Whether to drop this transfer and all later traffic on the connection.
    silence: bool,
}

impl Link<'_> {
    /// Forwards requests until the client has closed and all its data is delivered.
    async fn carry_requests(&self, mut client: ReadHalf<'_>, server: WriteHalf<'_>) {
        let (transfers, arriving) = unbounded_channel();
        let read = async move {
            // A small buffer would cut a long request into pieces, which a throttle delays one by one.
            let mut buffer = Vec::with_capacity(1 << 16);
            while client.read_buf(&mut buffer).await.is_ok_and(|length| length > 0) {
                while let Some(length) = self.next_length(&buffer) {
                    if self.request(buffer.drain(..length).collect(), &transfers).is_break() {
                        return;
                    }
                }
            }
        };
        tokio::join!(read, self.deliver(arriving, server));
    }

    /// Forwards replies until the server closes or a rule cuts the connection, and all earlier data
    /// is delivered.
    async fn carry_replies(&self, mut server: ReadHalf<'_>, client: WriteHalf<'_>) {
        let (transfers, arriving) = unbounded_channel();
        let read = async move {
            let mut buffer = Vec::new();
            while server.read_buf(&mut buffer).await.is_ok_and(|length| length > 0) {
                while let Some(length) = self.next_length(&buffer) {
                    if self.reply(buffer.drain(..length).collect(), &transfers).is_break() {
                        return;
                    }
                }
            }
        };
        tokio::join!(read, self.deliver(arriving, client));
    }

    /// How many bytes of `buffer` to forward next; `None` if more must arrive first.
    fn next_length(&self, buffer: &[u8]) -> Option<usize> {
        if self.shared.is_blind() {
            return (!buffer.is_empty()).then_some(buffer.len());
        }
        frame_length(buffer)
    }

    fn request(&self, mut bytes: Vec<u8>, transfers: &UnboundedSender<Transfer>) -> Flow {
        if self.shared.is_blind() {
            let delay = self.shared.rules().delay_requests;
            return self.pass_on(bytes, delay, transfers);
        }
        let words = words(&bytes);
        let Some(command) = words.first().map(|word| word.to_ascii_lowercase()) else {
            return Flow::Continue(());
        };
        let (fault, mut delay) = {
            let mut rules = self.shared.rules();
            (rules.meet(&words), rules.delay_requests)
        };
        let mut gate = None;
        let fault = match fault {
            Some(RequestFault::CutRequest) => return Flow::Break(()),
            Some(RequestFault::DelayRequest(longer)) => {
                delay += longer;
                None
            }
            Some(RequestFault::HoldRequest(waiter)) => {
                gate = Some(waiter);
                None
            }
            Some(RequestFault::Answer(reply)) => {
                // Send a `PING` instead: its reply marks where the fake reply belongs in the
                // stream.
                bytes = b"*1\r\n$4\r\nPING\r\n".to_vec();
                Some(RequestFault::Answer(reply))
            }
            fault => fault,
        };
        self.use_connection();
        let mut progress = self.progress();
        let changes_subscriptions = command.ends_with("subscribe");
        progress.subscribed |= changes_subscriptions;
        let confirmations =
            if changes_subscriptions { words.len().saturating_sub(1).max(1) } else { 0 };
        progress.open.push_back(Open { fault, confirmations });
        let _ =
            transfers.send(Transfer { bytes, due: Instant::now() + delay, gate, silence: false });
        Flow::Continue(())
    }

    fn reply(&self, mut bytes: Vec<u8>, transfers: &UnboundedSender<Transfer>) -> Flow {
        let mut delay = self.shared.rules().delay_replies;
        if self.shared.is_blind() {
            return self.pass_on(bytes, delay, transfers);
        }
        let mut gate = None;
        let mut silence = false;
        self.use_connection();
        match self.answered(&bytes) {
            Some(RequestFault::Answer(reply)) => bytes = reply,
            Some(RequestFault::CutReply) => return Flow::Break(()),
            Some(RequestFault::DelayReply(longer)) => delay += longer,
            Some(RequestFault::HoldReply(waiter)) => gate = Some(waiter),
            Some(RequestFault::Silence) => silence = true,
            Some(
                RequestFault::CutRequest
                | RequestFault::DelayRequest(_)
                | RequestFault::HoldRequest(_),
            )
            | None => {}
        }
        let _ = transfers.send(Transfer { bytes, due: Instant::now() + delay, gate, silence });
        Flow::Continue(())
    }

    fn pass_on(&self, bytes: Vec<u8>, delay: Duration, to: &UnboundedSender<Transfer>) -> Flow {
        self.use_connection();
        let _ =
            to.send(Transfer { bytes, due: Instant::now() + delay, gate: None, silence: false });
        Flow::Continue(())
    }

    /// The fault of the request that this frame from the server answers.
    fn answered(&self, frame: &[u8]) -> Option<RequestFault> {
        let mut progress = self.progress();
        let role = role(frame, progress.subscribed);
        match role {
            Role::Message => None,
            Role::Reply => progress.open.pop_front()?.fault,
            Role::Confirmation => {
                let open = progress.open.front_mut()?;
                open.confirmations = open.confirmations.saturating_sub(1);
                // Apply the fault to the first confirmation, so that none gets through before it.
                let fault = open.fault.take();
                if open.confirmations == 0 {
                    progress.open.pop_front();
                }
                fault
            }
        }
    }

    async fn deliver(&self, mut arriving: UnboundedReceiver<Transfer>, mut to: WriteHalf<'_>) {
        let mut state = self.shared.watch();
        while let Some(transfer) = arriving.recv().await {
            time::sleep_until(transfer.due).await;
            if let Some(mut gate) = transfer.gate {
                gate.pass().await;
            }
            let _ = state.wait_for(|state| !state.stalled).await;
            if transfer.silence {
                self.progress().silent = true;
            }
            if self.is_dead() {
                continue;
            }
            let mut rest = &transfer.bytes[..];
            while !rest.is_empty() {
                // For each piece, so that `heal` also speeds up a transfer that has begun.
                let rate = self.shared.rules().bytes_per_second;
                let mut piece = rest.len();
                if let Some(rate) = rate {
                    piece = piece.min((rate / PIECES_PER_SECOND).max(1) as usize);
                    time::sleep(Duration::from_secs(1) / PIECES_PER_SECOND).await;
                }
                let bytes;
                (bytes, rest) = rest.split_at(piece);
                // Ignore the error if the peer has gone: the read half notices that.
                let _ = to.write_all(bytes).await;
            }
        }
    }

    /// Records traffic, and silences the connection if it was idle longer than `forget_idle`.
    fn use_connection(&self) {
        let after = self.shared.rules().forget_idle;
        let mut progress = self.progress();
        let idle = progress.used_at.replace(Instant::now()).map(|used_at| used_at.elapsed());
        progress.silent |= idle.zip(after).is_some_and(|(idle, after)| idle > after);
    }

    /// Whether nothing passes over this connection any more.
    fn is_dead(&self) -> bool {
        let state = self.shared.state();
        state.blackhole || state.holes != self.holes || self.progress().silent
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("nothing panics under this lock")
    }
}

type Flow = std::ops::ControlFlow<()>;

const PIECES_PER_SECOND: u32 = 100;
