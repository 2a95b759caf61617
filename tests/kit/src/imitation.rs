//! A proxy that makes a real Redis behave like another product, by rewriting what passes.

use std::collections::HashMap;
use std::io::{self, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;

use redis::Script;

use super::resp::{Peer, Role, role, words};

/// Its threads end with their connections, or with the process.
#[derive(Debug)]
pub struct Imitation {
    address: SocketAddr,
}

impl Imitation {
    /// `on_request` may change the words of a request, or return a reply such as `-ERR no`: the
    /// server then never sees the request.
    pub fn of_requests(
        upstream: SocketAddr,
        on_request: impl Fn(&mut Vec<String>) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self::start(upstream, Arc::new(on_request), Arc::new(|frame, _| frame))
    }

    /// `on_frame` returns what the client gets in place of a reply or a message.
    pub fn of_replies(
        upstream: SocketAddr,
        on_frame: impl Fn(String) -> String + Send + Sync + 'static,
    ) -> Self {
        Self::start(upstream, Arc::new(|_| None), Arc::new(move |frame, _| on_frame(frame)))
    }

    /// Like [`of_replies`](Self::of_replies), but only from a connection's first subscription on.
    pub fn of_subscribed_connections(
        upstream: SocketAddr,
        on_frame: impl Fn(String) -> String + Send + Sync + 'static,
    ) -> Self {
        let on_frame =
            move |frame, is_subscribed| if is_subscribed { on_frame(frame) } else { frame };
        Self::start(upstream, Arc::new(|_| None), Arc::new(on_frame))
    }

    /// Answers `HELLO 3` with these fields.
    pub fn of_greeting(upstream: SocketAddr, fields: &[(&str, &str)]) -> Self {
        let entries = fields.iter().map(|(name, value)| bulk(name) + &bulk(value));
        let greeting = format!("%{}\r\n{}", fields.len(), entries.collect::<String>());
        Self::of_replies(upstream, move |frame| {
            if frame.starts_with('%') && frame.contains("proto") { greeting.clone() } else { frame }
        })
    }

    /// Each `redis.call` and `redis.pcall` of a script runs the Lua code `body`. That has the
    /// arguments as `...`, and the original function as `real`.
    pub fn of_calls_in_scripts(upstream: SocketAddr, body: &str) -> Self {
        let prelude = format!(
            "local function wrap(real) return function(...) {body} end end \
             local redis = {{call = wrap(redis.call), pcall = wrap(redis.pcall), \
             error_reply = redis.error_reply}}\n"
        );
        // The hashes change too, so the server gets each known script in full.
        let texts = Mutex::new(HashMap::<String, String>::new());
        Self::of_requests(upstream, move |words| {
            let mut texts = texts.lock().expect("nothing panics under this lock");
            let mut learn = |text: &String| {
                texts.insert(Script::new(text).get_hash().to_owned(), text.clone());
            };
            match words[0].as_str() {
                "SCRIPT" => learn(&words[2]),
                "EVAL" => {
                    learn(&words[1]);
                    words[1].insert_str(0, &prelude);
                }
                "EVALSHA" => {
                    words[1] = format!("{prelude}{}", texts.get(&words[1])?);
                    words[0] = "EVAL".to_owned();
                }
                _ => {}
            }
            None
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn url(&self) -> String {
        format!("redis://{}/", self.address)
    }

    fn start(upstream: SocketAddr, on_request: Arc<OnRequest>, on_frame: Arc<OnFrame>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        thread::spawn(move || -> io::Result<()> {
            loop {
                let (client, server) = (listener.accept()?.0, TcpStream::connect(upstream)?);
                let (mut from_client, mut from_server) =
                    (Peer::new(client.try_clone()?)?, Peer::new(server.try_clone()?)?);
                let (on_request, on_frame) = (Arc::clone(&on_request), Arc::clone(&on_frame));
                let (sent, pending) = channel();
                // An error means that one side has gone, which the other one is then told.
                thread::spawn(move || {
                    drop(copy_requests(&mut from_client, &server, &*on_request, &sent));
                    server.shutdown(Shutdown::Both)
                });
                thread::spawn(move || {
                    drop(copy_replies(&mut from_server, &client, &*on_frame, &pending));
                    client.shutdown(Shutdown::Both)
                });
            }
        });
        Self { address }
    }
}

type OnRequest = dyn Fn(&mut Vec<String>) -> Option<String> + Send + Sync;
/// Gets a frame, and whether its connection is subscribed.
type OnFrame = dyn Fn(String, bool) -> String + Send + Sync;

/// A `PING` stands in for a request that is answered here, so that replies keep their order.
fn copy_requests(
    client: &mut Peer,
    mut server: &TcpStream,
    on_request: &OnRequest,
    sent: &Sender<Option<String>>,
) -> io::Result<()> {
    loop {
        let mut words = words(&client.frame()?);
        let answer = on_request(&mut words);
        if answer.is_some() {
            words = vec!["PING".to_owned()];
        }
        if !words[0].ends_with("SUBSCRIBE") {
            sent.send(answer).map_err(io::Error::other)?;
        }
        let request: String = words.iter().map(|word| bulk(word)).collect();
        server.write_all(format!("*{}\r\n{request}", words.len()).as_bytes())?;
    }
}

fn copy_replies(
    server: &mut Peer,
    mut client: &TcpStream,
    on_frame: &OnFrame,
    pending: &Receiver<Option<String>>,
) -> io::Result<()> {
    let mut is_subscribed = false;
    loop {
        let frame = server.frame()?;
        let is_reply = role(&frame, false) == Role::Reply;
        is_subscribed |= !is_reply;
        let frame = match is_reply.then(|| pending.try_recv()) {
            Some(Ok(Some(answer))) => answer + "\r\n",
            _ => on_frame(String::from_utf8(frame).map_err(io::Error::other)?, is_subscribed),
        };
        client.write_all(frame.as_bytes())?;
    }
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}
