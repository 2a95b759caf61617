//! Opens a socket to a server: TCP, TLS or a Unix socket.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::select_ok;
use redis::aio::AsyncStream;
use redis::io::tcp::TcpSettings;
use redis::{ConnectionAddr, ConnectionInfo, ErrorKind, RedisError, RedisResult};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
#[cfg(unix)]
use tokio::net::UnixStream;

#[cfg(feature = "rustls")]
use super::tls::Encryption;
use crate::backend::redis::connection::abandoned::AbandonedSockets;
use crate::backend::redis::connection::state::ConnectionState;
use crate::backend::toolkit::lookup::lookup;
use crate::backend::toolkit::tls_parameters::TLS_FEATURES;
use crate::util::mutex::Mutex;

/// Opens sockets, in clear or encrypted.
#[derive(Clone, Debug)]
pub(crate) struct Sockets {
    #[cfg(feature = "rustls")]
    pub(crate) encryption: Option<Encryption>,
    /// The one address of the host to connect to. `None` for any.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) connect_timeout: Duration,
    /// The connection whose requests the socket carries. `None` for a subscriber or a sentinel.
    pub(crate) connection: Option<Arc<ConnectionState>>,
    /// Each `address` at which TCP has connected. It shows whether an attempt that fails has reached
    /// the server. The attempts at all addresses of a host share this set.
    pub(crate) tcp_connected: Arc<Mutex<HashSet<SocketAddr>>>,
    /// Set if an address has refused the socket for requests. The attempts at all addresses share this flag too.
    /// Relaxed: they run in one task.
    pub(crate) was_refused: Arc<AtomicBool>,
    pub(crate) abandoned: Arc<AbandonedSockets>,
}

/// An open socket of any kind.
pub(super) type Socket = Pin<Box<dyn AsyncStream + Send>>;

/// The socket for a connection's requests.
///
/// It records each read as a sign that the server answers. Watching replies is not enough, because
/// the `redis` crate discards the reply to a cancelled request. If the connection has fallen
/// silent, dropping this wrapper passes the socket to [`AbandonedSockets`].
struct Watched<S> {
    stream: S,
    tcp_of: TcpOf<S>,
    connection: Arc<ConnectionState>,
    abandoned: Arc<AbandonedSockets>,
}

/// Returns the TCP socket beneath a stream, if there is one.
type TcpOf<S> = fn(&S) -> Option<&TcpStream>;

impl Sockets {
    /// The addresses of a server. `None` stands for a socket that has none.
    pub(super) async fn addresses(
        &self,
        info: &ConnectionInfo,
    ) -> RedisResult<Vec<Option<SocketAddr>>> {
        Ok(match info.addr() {
            #[cfg(feature = "__simulator")]
            _ if crate::util::simulated::world().is_some() => vec![None],
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                lookup(host, *port, self.connect_timeout).await?.into_iter().map(Some).collect()
            }
            _ => vec![None],
        })
    }

    pub(super) async fn open(&self, info: &ConnectionInfo) -> RedisResult<Socket> {
        #[cfg(feature = "__simulator")]
        if let Some(opening) =
            crate::util::simulated::world().map(|it| it.open_socket(&info.addr().to_string()))
        {
            return Ok(self.watch(opening.await?, |_| None));
        }
        let unsupported = || {
            let (text, detail) = match info.addr() {
                ConnectionAddr::TcpTls { .. } => ("no TLS connection is possible", unusable_tls()),
                other => ("this kind of address is not supported", other.to_string()),
            };
            RedisError::from((ErrorKind::InvalidClientConfig, text, detail))
        };
        match info.addr() {
            ConnectionAddr::Tcp(host, port) => {
                let stream = self.connect(host, *port, info.tcp_settings()).await?;
                Ok(self.watch(stream, |tcp| Some(tcp)))
            }
            #[cfg(feature = "rustls")]
            ConnectionAddr::TcpTls { host, port, .. } => {
                let encryption = self.encryption.as_ref().ok_or_else(unsupported)?;
                let connect = || self.connect(host, *port, info.tcp_settings());
                let stream = encryption.connect(host, connect).await?;
                Ok(self.watch(stream, |tls| Some(tls.get_ref().0)))
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => {
                Ok(self.watch(UnixStream::connect(path).await?, |_| None))
            }
            _ => Err(unsupported()),
        }
    }

    /// Boxes `stream`, as [`Watched`] if it is for a connection's requests.
    fn watch<S: AsyncStream + Send + Unpin + 'static>(
        &self,
        stream: S,
        tcp_of: TcpOf<S>,
    ) -> Socket {
        let Some(connection) = self.connection.clone() else { return Box::pin(stream) };
        Box::pin(Watched { stream, tcp_of, connection, abandoned: Arc::clone(&self.abandoned) })
    }

    /// Unless one is chosen, connects to all addresses of the host and keeps the first connection,
    /// since some addresses may never respond.
    async fn connect(
        &self,
        host: &str,
        port: u16,
        settings: &TcpSettings,
    ) -> io::Result<TcpStream> {
        let addresses = match self.address {
            Some(address) => vec![address],
            None => lookup(host, port, self.connect_timeout).await?,
        };
        if addresses.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address"));
        }
        let attempts = addresses.into_iter().map(|address| Box::pin(TcpStream::connect(address)));
        let stream = select_ok(attempts).await?.0;
        self.tcp_connected.lock().extend(self.address);
        stream.set_nodelay(settings.nodelay())?;
        if let Some(keepalive) = settings.keepalive() {
            SockRef::from(&stream).set_tcp_keepalive(keepalive)?;
        }
        Ok(stream)
    }
}

impl<S> Drop for Watched<S> {
    fn drop(&mut self) {
        if let Some(silent_at) = self.connection.silent_at()
            && let Some(tcp) = (self.tcp_of)(&self.stream)
        {
            self.abandoned.add(&SockRef::from(tcp), self.connection.address(), silent_at);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream)
            .poll_read(cx, buffer)
            .map_ok(|()| _ = self.connection.in_flight.last_reply.note())
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Explains a TLS address for which there is no encryption. Only a `redis::Client` can have one.
pub(crate) fn unusable_tls() -> String {
    if !cfg!(feature = "rustls") {
        return format!("a redis::Client with TLS needs {TLS_FEATURES}");
    }
    "distlock cannot use the TLS settings of a redis::Client, and always verifies the server's \
     certificate: pass the rediss:// URL to url(..) instead, with tls_root_cert(..) for a private \
     CA and tls_client_cert(..) for a client certificate"
        .to_owned()
}
