//! A way to the server that is as long as one to another machine.
//!
//! Threads do the waiting, since tokio's timers round up to whole milliseconds.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use socket2::{SockAddr, Socket, Type};

/// The URL of a [`proxy`] to the Redis at `port`.
pub(crate) fn url_behind(delay: Duration, port: u16) -> String {
    format!("redis://{}/", proxy(delay, SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()))
}

/// Starts a proxy that adds `delay` to each round trip to `upstream`, a TCP or Unix socket. The proxy
/// lasts as long as the process.
pub(crate) fn proxy(delay: Duration, upstream: SockAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let client = Socket::from(client);
            let server = Socket::new(upstream.domain(), Type::STREAM, None).expect("a socket");
            if server.connect(&upstream).is_err() {
                // The server has stopped. The client learns that from its closed connection.
                continue;
            }
            carry(&client, &server, delay);
            carry(&server, &client, Duration::ZERO);
        }
    });
    address
}

fn carry(from: &Socket, to: &Socket, delay: Duration) {
    let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a socket of ours"));
    if !to.local_addr().expect("a socket of ours").is_unix() {
        to.set_tcp_nodelay(true).expect("a socket of ours");
    }
    let (sender, on_their_way) = channel();
    thread::spawn(move || {
        let mut buffer = [0; 16 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, bytes) in on_their_way {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // The other side may have closed first.
        let _ = to.shutdown(Shutdown::Both);
    });
}
