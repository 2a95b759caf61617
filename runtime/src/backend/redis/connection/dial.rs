//! Opens a socket to a server and signs in.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use redis::aio::{AsyncStream, MultiplexedConnection};
use redis::io::tcp::TcpSettings;
use redis::io::tcp::socket2::SockRef;
use redis::{
    AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, ErrorKind, RedisError, RedisResult,
};
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::net::{TcpStream, lookup_host};

use super::in_flight::InFlight;
use super::write_merging::MergingStream;
#[cfg(feature = "tls")]
use crate::backend::tls::Tls;
use crate::util::join::next;
use crate::util::task::Work;

/// Opens connections, in clear or encrypted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dialer {
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<Tls>,
    /// Addresses to use only if the host has no others.
    pub(crate) avoided: Vec<SocketAddr>,
}

/// A connection that is signed in.
pub(crate) struct Dialed {
    pub(crate) redis: MultiplexedConnection,
    /// The future that writes to and reads from the socket. The caller must spawn it.
    pub(crate) io: Work,
    /// The peer's address; `None` for a Unix socket.
    pub(crate) peer: Option<SocketAddr>,
}

impl Dialer {
    /// Connects and signs in. Writes are merged while `in_flight` counts many requests.
    pub(crate) async fn dial(
        &self,
        info: &ConnectionInfo,
        options: &AsyncConnectionConfig,
        in_flight: Option<&Arc<InFlight>>,
    ) -> RedisResult<Dialed> {
        let no_way = || {
            let text = "this kind of address is not supported";
            RedisError::from((ErrorKind::InvalidClientConfig, text, info.addr().to_string()))
        };
        let (mut stream, peer): (Stream, _) = match info.addr() {
            ConnectionAddr::Tcp(host, port) => {
                let stream = self.connect(host, *port, info.tcp_settings()).await?;
                let peer = stream.peer_addr().ok();
                (Box::pin(stream), peer)
            }
            #[cfg(feature = "tls")]
            ConnectionAddr::TcpTls { host, port, .. } => {
                let tls = self.tls.as_ref().ok_or_else(no_way)?;
                let stream = self.connect(host, *port, info.tcp_settings()).await?;
                let peer = stream.peer_addr().ok();
                (Box::pin(tls.connect(host, stream).await?), peer)
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => (Box::pin(UnixStream::connect(path).await?), None),
            _ => return Err(no_way()),
        };
        if let Some(in_flight) = in_flight {
            stream = Box::pin(MergingStream::new(stream, Arc::clone(in_flight)));
        }
        let signing_in =
            MultiplexedConnection::new_with_config(info.redis_settings(), stream, options.clone());
        let (redis, io) = signing_in.await?;
        Ok(Dialed { redis, io: Box::pin(io), peer })
    }

    /// Connects to all addresses of the host at once and keeps the first connection that succeeds,
    /// since some addresses may never respond.
    async fn connect(
        &self,
        host: &str,
        port: u16,
        settings: &TcpSettings,
    ) -> io::Result<TcpStream> {
        let addresses: Vec<_> = lookup_host((host, port)).await?.collect();
        let is_wanted = |address: &SocketAddr| !self.avoided.contains(address);
        let has_wanted = addresses.iter().any(is_wanted);
        let mut attempts = Vec::new();
        for address in addresses {
            if is_wanted(&address) || !has_wanted {
                attempts.push(Box::pin(TcpStream::connect(address)));
            }
        }
        let mut outcome = Err(io::Error::new(io::ErrorKind::NotFound, "the host has no address"));
        while outcome.is_err()
            && let Some(attempt) = next(&mut attempts).await
        {
            outcome = attempt;
        }
        let stream = outcome?;
        stream.set_nodelay(settings.nodelay())?;
        if let Some(keepalive) = settings.keepalive() {
            SockRef::from(&stream).set_tcp_keepalive(keepalive)?;
        }
        Ok(stream)
    }
}

/// One type for all streams, so that the `redis` crate's connection code is compiled only once.
type Stream = Pin<Box<dyn AsyncStream + Send>>;
