//! Opens a socket to a server: TCP, TLS or a Unix socket.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

use redis::aio::AsyncStream;
use redis::io::tcp::TcpSettings;
use redis::io::tcp::socket2::SockRef;
use redis::{ConnectionAddr, ConnectionInfo, ErrorKind, RedisError, RedisResult};
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::net::{TcpStream, lookup_host};

#[cfg(feature = "tls")]
use super::tls::Encryption;
use crate::util::join::next;

/// Opens sockets, in clear or encrypted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sockets {
    #[cfg(feature = "tls")]
    pub(crate) encryption: Option<Encryption>,
    /// Addresses to use only if the host has no others.
    pub(crate) avoided: Vec<SocketAddr>,
}

/// One type for all streams, so that the `redis` crate's connection code is compiled only once.
pub(super) type Stream = Pin<Box<dyn AsyncStream + Send>>;

/// A stream, and the address of its peer unless it is a Unix socket.
pub(super) type Socket = (Stream, Option<SocketAddr>);

impl Sockets {
    pub(super) async fn open(&self, info: &ConnectionInfo) -> RedisResult<Socket> {
        let no_way = || {
            let text = "this kind of address is not supported";
            RedisError::from((ErrorKind::InvalidClientConfig, text, info.addr().to_string()))
        };
        match info.addr() {
            ConnectionAddr::Tcp(host, port) => {
                let stream = self.connect(host, *port, info.tcp_settings()).await?;
                let peer = stream.peer_addr().ok();
                Ok((Box::pin(stream), peer))
            }
            #[cfg(feature = "tls")]
            ConnectionAddr::TcpTls { host, port, .. } => {
                let encryption = self.encryption.as_ref().ok_or_else(no_way)?;
                let connect = || self.connect(host, *port, info.tcp_settings());
                let stream = encryption.connect(host, connect).await?;
                let peer = stream.get_ref().0.peer_addr().ok();
                Ok((Box::pin(stream), peer))
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => Ok((Box::pin(UnixStream::connect(path).await?), None)),
            _ => Err(no_way()),
        }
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
