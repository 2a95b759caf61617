//! The simulated Redis of a run, which executes the library's real scripts, and its connections.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::{io, mem};

use simulated_redis::{ConnectionId, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until};

use super::network::{Network, network};
use crate::time::{EPOCH, now, seconds};

struct Redis {
    server: Server,
    /// For each open connection, its replies with their times of arrival.
    connections: BTreeMap<ConnectionId, UnboundedSender<(Instant, Vec<u8>)>>,
}

pub(super) fn start() {
    let mut server = Server::new();
    // Clients pause for a server that has only just started.
    server.restart(EPOCH - seconds(86_400));
    REDIS.set(Some(Redis { server, connections: BTreeMap::new() }));
}

pub(super) async fn connect() -> io::Result<DuplexStream> {
    if network(|it| it.refuses_connections()) {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    sleep_until(network(Network::round_trip)).await;
    let (near, far) = duplex(BUFFER);
    tokio::spawn(carry(far));
    Ok(near)
}

pub(super) fn close_connections() {
    redis(|it| mem::take(&mut it.connections).into_keys().for_each(|id| it.server.disconnect(id)));
}

pub(super) fn lose_data() {
    redis(|it| it.server.flush_data());
}

pub(super) fn keys() -> usize {
    redis(|it| it.server.keys(EPOCH + now()).count())
}

/// Carries the bytes of one connection, in order and with a delay in each direction.
async fn carry(socket: DuplexStream) {
    let (mut reader, mut writer) = split(socket);
    let (to_client, mut replies) = unbounded_channel();
    let (to_server, mut requests) = unbounded_channel();
    let id = redis(|it| it.server.connect());
    redis(|it| it.connections.insert(id, to_client));
    let read = async move {
        let mut buffer = vec![0; BUFFER];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            let request = (network(Network::arrival), buffer[..length].to_vec());
            to_server.send(request).expect("the requests are executed until this loop ends");
        }
    };
    let execute = async {
        while let Some((arrival, bytes)) = requests.recv().await {
            sleep_until(arrival).await;
            redis(|it| it.execute(id, &bytes));
        }
        redis(|it| (it.connections.remove(&id), it.server.disconnect(id)));
    };
    let reply = async {
        while let Some((arrival, bytes)) = replies.recv().await {
            sleep_until(arrival).await;
            // These writes fail if the client has closed its end.
            _ = writer.write_all(&bytes).await;
        }
        _ = writer.shutdown().await;
    };
    tokio::join!(read, execute, reply);
}

impl Redis {
    fn execute(&mut self, id: ConnectionId, bytes: &[u8]) {
        if !self.connections.contains_key(&id) {
            return;
        }
        let refuses = network(|it| it.refuses_writes());
        // The simulated Redis has no replicas, so the refusals of a full server stand in for theirs.
        self.server.set_full(refuses);
        self.server.refuse_in_next_script(move |_, words| {
            let is_write = WRITES.iter().any(|it| it.eq_ignore_ascii_case(&words[0]));
            (refuses && is_write).then(|| NO_REPLICAS.into())
        });
        self.server.receive(id, bytes, EPOCH + now());
        self.server.take_commands().iter().for_each(|command| network(|it| it.count(command)));
        for (to, reply) in self.server.take_output() {
            let is_refusal = reply.starts_with(b"-OOM");
            let reply = if is_refusal { format!("-{NO_REPLICAS}\r\n").into() } else { reply };
            if let Some(replies) = self.connections.get(&to) {
                replies.send((network(Network::arrival), reply)).expect("the connection is open");
            }
        }
    }
}

fn redis<T>(access: impl FnOnce(&mut Redis) -> T) -> T {
    REDIS.with_borrow_mut(|redis| access(redis.as_mut().expect("a program is playing")))
}

const BUFFER: usize = 1 << 16;
const NO_REPLICAS: &str = "NOREPLICAS Not enough good replicas to write.";
const WRITES: [&str; 6] = ["SET", "DEL", "PEXPIRE", "ZADD", "HSET", "INCR"];

thread_local! {
    static REDIS: RefCell<Option<Redis>> = const { RefCell::new(None) };
}
