//! Opens a connection to the primary among the configured servers.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

#[cfg(not(feature = "tls"))]
use tokio_postgres::NoTls;
#[cfg(not(feature = "tls"))]
use tokio_postgres::tls::NoTlsStream as Encrypted;
use tokio_postgres::{Client, Error, Socket};

use super::call::{prepare, rows, text};
use super::config::{PostgresConfig, Server};
use super::error::{explain, is_refused_option};
#[cfg(feature = "tls")]
use super::tls::{Connector, Encrypted};
use crate::backend::{StoreError, StoreErrorKind, StoreResult};
use crate::util::join::next;

/// An open connection that has no reader task yet.
pub(super) struct Link {
    pub(super) client: Client,
    pub(super) reader: Reader,
    /// Whether the connection listens on the requested channel.
    pub(super) listens: bool,
    /// Whether its session knows the prepared calls.
    pub(super) is_prepared: bool,
}

pub(super) type Reader = tokio_postgres::Connection<Socket, Encrypted>;

/// Connects to the first primary that replies, and listens on `channel` if given and possible.
pub(super) async fn connect(config: &PostgresConfig, channel: Option<&str>) -> StoreResult<Link> {
    let direct = config.direct.as_ref().filter(|_| channel.is_some());
    let servers = direct.map_or(&*config.servers, std::slice::from_ref);
    let mut attempts =
        servers.iter().map(|server| Box::pin(attempt(config, server, channel))).collect();
    let mut failures = Vec::new();
    while let Some(attempt) = next(&mut attempts).await {
        match attempt {
            Ok(link) => return Ok(link),
            Err(failure) => failures.push(failure),
        }
    }
    // The failure is permanent only if it is permanent on every server.
    let is_transient = failures.iter().any(|failure| failure.kind == StoreErrorKind::Unavailable);
    let kind = if is_transient { StoreErrorKind::Unavailable } else { StoreErrorKind::Refused };
    let texts: Vec<_> = failures.iter().map(|failure| &*failure.message).collect();
    Err(StoreError::new(kind, texts.join("; ")))
}

async fn attempt(
    client: &PostgresConfig,
    server: &Server,
    channel: Option<&str>,
) -> StoreResult<Link> {
    let explained = |error| explain(&error, &server.name);
    let name = if channel.is_some() { "distlock listener" } else { "distlock" };
    let mark = channel.unwrap_or("requests");
    let mut connected = open(client, server, (name, Some(mark))).await;
    if connected.as_ref().is_err_and(is_refused_option) {
        // A pooler rejected the session option: retry without it.
        connected = open(client, server, (name, None)).await;
    }
    let (client, mut reader) = connected.map_err(explained)?;
    let ask = format!(
        "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('{SESSION}', true)"
    );
    let answer = drive(&mut reader, client.simple_query(&ask)).await.map_err(explained)?;
    let answer = rows(answer);
    if text(&answer, 0) == Some("t") {
        let text = format!("postgres at {} is a standby: there is no primary yet", server.name);
        return Err(StoreError::new(StoreErrorKind::Unavailable, text));
    }
    // The mark is missing if a pooler started the session. `LISTEN` is useless then, because the
    // next transaction may run in a different session.
    let is_own = text(&answer, 1) == Some(mark);
    let listens = channel.is_some() && is_own;
    if let Some(channel) = channel.filter(|_| listens) {
        let listen = format!("LISTEN {channel}; LISTEN distlock");
        drive(&mut reader, client.batch_execute(&listen)).await.map_err(explained)?;
    }
    let is_prepared = is_own
        && match drive(&mut reader, client.batch_execute(&prepare())).await {
            Ok(()) => true,
            // The functions do not exist yet. Calls report that, and run unprepared after
            // `migrate`.
            Err(error) if error.as_db_error().is_some() => false,
            Err(error) => return Err(explained(error)),
        };
    Ok(Link { client, reader, listens, is_prepared })
}

#[cfg_attr(not(feature = "tls"), allow(unused_variables))]
async fn open(
    client: &PostgresConfig,
    server: &Server,
    (name, mark): (&str, Option<&str>),
) -> Result<(Client, Reader), Error> {
    let mut config = server.config.clone();
    if config.get_application_name().is_none() {
        config.application_name(name);
    }
    if let Some(mark) = mark {
        let options = config.get_options().unwrap_or_default();
        config.options(format!("{options} -c {SESSION}={mark}"));
    }
    #[cfg(feature = "tls")]
    let encrypt = Connector(client.tls.clone());
    #[cfg(not(feature = "tls"))]
    let encrypt = NoTls;
    config.connect(encrypt).await
}

/// Reads the connection until a request has its answer.
pub(super) async fn drive<T>(
    reader: &mut Reader,
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let mut request = pin!(request);
    let mut has_ended = false;
    poll_fn(|context| {
        loop {
            if let Poll::Ready(answer) = request.as_mut().poll(context) {
                return Poll::Ready(answer);
            }
            if has_ended {
                return Poll::Pending;
            }
            match reader.poll_message(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                Poll::Ready(None) => has_ended = true,
                Poll::Ready(Some(Ok(_))) => {}
            }
        }
    })
    .await
}

/// A custom setting that detects poolers: only a session that this connection started has its
/// value.
const SESSION: &str = "distlock.session";
