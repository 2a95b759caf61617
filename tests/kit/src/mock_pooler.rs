//! A mock of a pooler for PostgreSQL, which counts the messages in flight and can mix up replies.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use super::postgres_server::PostgresServer;

/// Gives each client a session of its own, but refuses startup options, so that distlock takes it for a
/// pooler. It listens until the process ends.
#[derive(Debug)]
pub struct MockPooler {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    messages: Vec<String>,
    most_in_flight: usize,
    /// What to run instead of the message with this index.
    swaps: HashMap<usize, String>,
    delay: Duration,
    session_wait: Duration,
}

impl MockPooler {
    pub fn start(server: &PostgresServer) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let pooler = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let (socket, state) = (server.folder().join(".s.PGSQL.5432"), Arc::clone(&pooler.state));
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let (socket, state) = (socket.clone(), Arc::clone(&state));
                thread::spawn(move || serve(&client, &socket, &state));
            }
        });
        pooler
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn url(&self, database: &str) -> String {
        format!("postgres://postgres@{}/{database}", self.address)
    }

    /// The text of each message so far.
    pub fn messages(&self) -> Vec<String> {
        self.state.lock().unwrap().messages.clone()
    }

    /// The most messages that one connection has had without their complete replies.
    pub fn most_in_flight(&self) -> usize {
        self.state.lock().unwrap().most_in_flight
    }

    /// Lets `skipped` messages pass, and answers the next with the reply to `statements`.
    pub fn swap_reply(&self, skipped: usize, statements: &str) {
        let mut state = self.state.lock().unwrap();
        let index = state.messages.len() + skipped;
        state.swaps.insert(index, statements.to_owned());
    }

    /// Delays the last frame of each reply. A client that does not wait for that frame is then caught.
    pub fn delay_ends_of_replies(&self, delay: Duration) {
        self.state.lock().unwrap().delay = delay;
    }

    /// Makes each message wait so long for its session, as in a crowded pool.
    pub fn crowd(&self, session_wait: Duration) {
        self.state.lock().unwrap().session_wait = session_wait;
    }
}

fn serve(mut client: &TcpStream, socket: &Path, state: &Mutex<State>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut startup = read_body(client)?;
    if startup == SSL_REQUEST {
        client.write_all(b"N")?;
        startup = read_body(client)?;
    }
    if String::from_utf8_lossy(&startup).contains("options") {
        let refusal = b"SFATAL\0C08P01\0Munsupported startup parameter: options\0\0";
        return client.write_all(&frame(b"E", refusal));
    }
    let mut server = &UnixStream::connect(socket)?;
    server.write_all(&frame(b"", &startup))?;
    // The startup's reply ends like any other.
    let in_flight = &AtomicUsize::new(1);
    // Each direction ends with an error when its source hangs up, and then ends the other.
    thread::scope(|scope| {
        scope.spawn(move || {
            pass_replies(server, client, in_flight, state)
                .or_else(|_| client.shutdown(Shutdown::Both))
        });
        pass_messages(client, server, in_flight, state).or_else(|_| server.shutdown(Shutdown::Both))
    })
}

fn pass_messages(
    client: &TcpStream,
    mut server: &UnixStream,
    in_flight: &AtomicUsize,
    state: &Mutex<State>,
) -> io::Result<()> {
    loop {
        let (kind, mut body) = read_frame(client)?;
        if kind == QUERY {
            let State { messages, most_in_flight, swaps, .. } = &mut *state.lock().unwrap();
            *most_in_flight = (in_flight.fetch_add(1, Ordering::SeqCst) + 1).max(*most_in_flight);
            let swap = swaps.remove(&messages.len());
            messages.push(String::from_utf8_lossy(&body).into_owned());
            body = swap.map_or(body, |statements| format!("{statements}\0").into());
        }
        let session_wait = state.lock().unwrap().session_wait;
        thread::sleep(session_wait);
        server.write_all(&frame(&kind, &body))?;
    }
}

fn pass_replies(
    server: &UnixStream,
    mut client: &TcpStream,
    in_flight: &AtomicUsize,
    state: &Mutex<State>,
) -> io::Result<()> {
    let mut server = io::BufReader::new(server);
    loop {
        let (kind, body) = read_frame(&mut server)?;
        if kind == READY_FOR_QUERY {
            let delay = state.lock().unwrap().delay;
            thread::sleep(delay);
            in_flight.fetch_sub(1, Ordering::SeqCst);
        }
        client.write_all(&frame(&kind, &body))?;
    }
}

fn read_frame(mut from: impl Read) -> io::Result<([u8; 1], Vec<u8>)> {
    let mut kind = [0];
    from.read_exact(&mut kind)?;
    Ok((kind, read_body(from)?))
}

fn read_body(mut from: impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
    from.read_exact(&mut body)?;
    Ok(body)
}

fn frame(kind: &[u8], body: &[u8]) -> Vec<u8> {
    [kind, &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
}

const QUERY: [u8; 1] = *b"Q";
const READY_FOR_QUERY: [u8; 1] = *b"Z";

/// The body with which a client asks for TLS.
const SSL_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();
