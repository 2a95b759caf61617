//! Opening a connection: finding the server, signing in, checking rights, loading the scripts, subscribing.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use redis::ConnectionAddr::{Tcp, TcpTls};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisError, RedisResult, Value};
use tokio::time::{Instant, sleep};

use super::dial::Dialed;
use super::greeting::{Greeting, evicting_policy};
use super::in_flight::InFlight;
use super::io_task::IoTask;
use super::rights::{self, Rights};
use super::state::{ConnectionState, Owner, PushReceiver};
use super::{Connection, silence};
use crate::backend::redis::command::role::Role;
use crate::backend::redis::command::{error, script};
use crate::backend::redis::found::FoundServer;
use crate::backend::redis::server::Server;
use crate::backend::{StoreError, StoreErrorKind, StoreResult};
use crate::util::timeout::each_trip_within;

/// A new connection, and whether it receives grant notifications.
pub(crate) struct Opened {
    pub(crate) connection: Arc<Connection>,
    /// Whether a subscription was requested and the server allowed it.
    pub(crate) is_subscribed: bool,
}

/// Why an attempt failed.
enum Failed {
    /// The connection reached a replica, at this address of the host.
    Replica(Option<SocketAddr>),
    Store(StoreError),
}

/// Finds the server, connects, signs in, checks the user's rights, loads the scripts, and
/// subscribes to `channels` if there are any: each round trip within the connect timeout.
///
/// A host name, such as a Kubernetes service, may lead to the master or to a replica. So after
/// reaching a replica this retries for up to the connect timeout, at another address if there is one.
pub(crate) async fn open(
    server: &Arc<Server>,
    owner: Arc<dyn Owner>,
    channels: &[&str],
) -> StoreResult<Opened> {
    let limit = server.config.connect_timeout;
    let (mut known, mut last) = (None, None);
    let opening = async {
        let (mut replicas, mut first_replica_at) = (Vec::new(), None);
        loop {
            let mut found = server.find().await?;
            if let Some(credentials) = &server.config.credentials {
                found.info = credentials.fill_in(found.info).await?;
            }
            known = Some(found.clone());
            let replica = match attempt(server, &found, &owner, channels, &replicas).await {
                Ok(opened) => return Ok(opened),
                Err(Failed::Replica(replica)) => replica,
                Err(Failed::Store(error)) => return Err(error),
            };
            let text = format!("redis at {} is a replica: there is no master yet", found.address);
            let error = StoreError::new(StoreErrorKind::Unavailable, text);
            // The sentinels name a new master soon, and the caller tries again.
            if server.follows_sentinels() {
                return Err(error);
            }
            if first_replica_at.get_or_insert_with(Instant::now).elapsed() >= limit {
                return Err(error);
            }
            last = Some(error);
            if let Some(replica) = replica {
                replicas.push(replica);
            }
            sleep(NEXT_TRY).await;
        }
    };
    let Some(opened) = each_trip_within(limit, pin!(opening)).await else {
        return Err(last.unwrap_or_else(|| timed_out(server, known.as_ref())));
    };
    let opened = opened?;
    opened.connection.state().open()?;
    Ok(opened)
}

async fn attempt(
    server: &Arc<Server>,
    found: &FoundServer,
    owner: &Arc<dyn Owner>,
    channels: &[&str],
    replicas: &[SocketAddr],
) -> Result<Opened, Failed> {
    let (state, (mut redis, io_task, peer)) = loop {
        let in_flight = InFlight::new(server.config.response_timeout);
        let state = Arc::new(ConnectionState::new(found, Arc::clone(owner), in_flight));
        // Read first: another connection may find out meanwhile that the server lacks RESP3.
        let tries_resp3 = server.speaks_resp3();
        match connect(server, found, &state, replicas).await {
            Ok(connected) => break (state, connected),
            // The failed attempt has closed its state, so the next one gets a new state.
            Err(error) if tries_resp3 && error::lacks_resp3(&error) => {
                server.mark_resp2();
            }
            Err(error) => return Err(explain(&error, found).into()),
        }
    };
    // Count the handshake as a request, to get a first round-trip time.
    let sent = state.in_flight.begin(Role::Harmless);
    let is_replica = introduce(server, &mut redis, &found.address).await?;
    state.in_flight.answered(sent);
    if is_replica && !server.is_routed {
        return Err(Failed::Replica(peer));
    }
    // Only RESP3 allows messages and replies on the same connection.
    let is_subscribed = !channels.is_empty()
        && server.speaks_resp3()
        && subscribe(&mut redis, channels, &found.address).await?;
    let connection = Arc::new(Connection { redis, io_task, state, server: Arc::clone(server) });
    if peer.is_some() {
        silence::watch(&connection, found.info.clone());
    }
    Ok(Opened { connection, is_subscribed })
}

type Connected = (MultiplexedConnection, IoTask, Option<SocketAddr>);

/// Connects, signs in, and has the connection's end reported to `state`.
async fn connect(
    server: &Server,
    found: &FoundServer,
    state: &Arc<ConnectionState>,
    replicas: &[SocketAddr],
) -> RedisResult<Connected> {
    let receiver = PushReceiver::new(state);
    let mut dialer = server.dialer.clone();
    dialer.avoided = replicas.to_vec();
    // We apply our own timeouts: those of the `redis` crate do not cover every step.
    let options = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_pipeline_buffer_size(PIPELINE_BUFFER);
    let mut info = found.info.clone();
    // The reading task has the receiver, and drops it when the connection ends.
    let (options, receiver) = if server.speaks_resp3() {
        (options.set_push_sender(receiver), None)
    } else {
        let settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP2);
        info = info.set_redis_settings(settings);
        (options, Some(receiver))
    };
    let Dialed { redis, mut io, peer } =
        dialer.dial(&info, &options, Some(&state.in_flight)).await?;
    if let Some(receiver) = receiver {
        io = Box::pin(async move {
            io.await;
            drop(receiver);
        });
    }
    Ok((redis, IoTask::spawn(io), peer))
}

/// Sends `HELLO`, loads the scripts and checks the user's rights, in one round trip. Returns
/// whether the server is a replica.
///
/// A call of an unknown script is resent in full, out of order; loading the scripts now keeps that
/// rare. A server that refuses `SCRIPT LOAD` gets them in full. The first connection of a client
/// also asks for the eviction policy.
async fn introduce(
    server: &Server,
    redis: &mut MultiplexedConnection,
    address: &Arc<str>,
) -> StoreResult<bool> {
    let mut introduction = redis::pipe();
    let hello = introduction.cmd("HELLO");
    if server.speaks_resp3() {
        hello.arg(3);
    }
    let scripts = script::loaded_for(server.config.format);
    for script in scripts {
        introduction.add_command(script.load());
    }
    // Once per address: after a failover the new server may grant other rights.
    let asks_rights = server.wants_rights(address);
    if asks_rights {
        let [in_full, by_hash] = rights::questions(server.is_clustered());
        introduction.add_command(in_full).add_command(by_hash);
    }
    if server.wants_eviction() {
        introduction.cmd("INFO").arg("memory");
    }
    let count = introduction.len();
    let replies = redis.send_packed_commands(&introduction, 0, count).await;
    let replies = replies.map_err(|error| error::explain(&error, address))?;
    let greeting = Greeting::read(replies.first().unwrap_or(&Value::Nil));
    server.greeted(&greeting);
    if greeting.is_sentinel {
        let text = format!(
            "redis at {address} is a sentinel: write redis-sentinel://{address}/service (needs the \
             feature \"sentinel\")"
        );
        return Err(StoreError::new(StoreErrorKind::Refused, text));
    }
    if !greeting.has_role {
        server.mark_role_hidden();
    }
    let mut replies = replies.get(1 + scripts.len()..).unwrap_or_default().iter();
    let mut is_replica = greeting.is_replica;
    if asks_rights && let (Some(in_full), Some(by_hash)) = (replies.next(), replies.next()) {
        let rights = if server.config.is_read_only {
            Rights::read_for_looking(in_full, address)?
        } else {
            Rights::read([in_full, by_hash], address)?
        };
        server.note_publishing(!rights.denies("publish"), !rights.denies("spublish"));
        server.note_rights(address);
        is_replica |= rights.is_read_only;
    }
    if let Some(memory) = replies.next() {
        server.note_eviction(evicting_policy(memory));
    }
    Ok(is_replica)
}

/// Subscribes, and returns whether the server allowed it. A name that ends in `*` is a pattern.
async fn subscribe(
    redis: &mut MultiplexedConnection,
    channels: &[&str],
    address: &str,
) -> StoreResult<bool> {
    let (mut patterns, mut names) = (Vec::new(), Vec::new());
    for &channel in channels {
        if channel.ends_with('*') {
            patterns.push(channel);
        } else {
            names.push(channel);
        }
    }
    let mut subscribed = redis.subscribe(names).await;
    if subscribed.is_ok() && !patterns.is_empty() {
        subscribed = redis.psubscribe(patterns).await;
    }
    match subscribed {
        Ok(()) => Ok(true),
        Err(error) if error::is_forbidden(&error) || error::is_unknown_command(&error) => Ok(false),
        Err(error) => Err(error::explain(&error, address)),
    }
}

fn explain(error: &RedisError, found: &FoundServer) -> StoreError {
    let mut explained = error::explain(error, &found.address);
    // A TLS port drops a plaintext connection in this way.
    let is_dropped = error.is_connection_dropped() && !error.is_connection_refusal();
    if is_dropped && matches!(found.info.addr(), Tcp(..)) {
        let hint = "does it speak TLS on this port? then write rediss://";
        explained.message = format!("{}: {hint}", explained.message).into();
    }
    explained
}

fn timed_out(server: &Server, found: Option<&FoundServer>) -> StoreError {
    let limit = server.config.connect_timeout;
    let address = found.map_or(&server.name, |found| &found.address);
    // A plaintext server takes a TLS handshake for an incomplete command, and waits for the rest.
    let is_tls = found.is_some_and(|found| matches!(found.info.addr(), TcpTls { .. }));
    let hint = if is_tls { ": does it speak TLS on this port?" } else { "" };
    let message = format!("could not connect to redis at {address} within {limit:?}{hint}");
    StoreError::new(StoreErrorKind::Unavailable, message)
}

impl From<StoreError> for Failed {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// The delay before the next attempt, after an attempt reached a replica.
const NEXT_TRY: Duration = Duration::from_millis(20);

/// The capacity of the queue to the I/O task: more requests than are ever sent within a timeout.
/// With a full queue a request would not be sent at its first poll, and could be overtaken. Unused
/// capacity takes no memory.
const PIPELINE_BUFFER: usize = 1 << 24;
