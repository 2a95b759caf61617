//! What lies between tokio-postgres and a socket: TLS, or a check that no password is sent in the
//! clear. The existing adapter crates for TLS do not fit: Cargo cannot enable a dependency only when
//! both `postgres` and `tls` are on.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
#[cfg(feature = "rustls")]
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Socket;
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};
#[cfg(feature = "rustls")]
use tokio_rustls::rustls::{ClientConfig, pki_types::ServerName};

use crate::backend::BoxFuture;
#[cfg(feature = "rustls")]
use crate::backend::toolkit::tls::Tls;

/// What happens to a socket at the point where the driver asks for a TLS handshake.
#[derive(Clone)]
pub(super) enum Transport {
    /// No encryption. The connection fails if the server asks for the password itself, rather than
    /// for a proof of it. The driver has no such setting, and this is its only hook into a connection.
    Clear,
    #[cfg(feature = "rustls")]
    Unverified(Arc<ClientConfig>),
    #[cfg(feature = "rustls")]
    Verified(Tls),
}

/// A [`Transport`] to one host.
pub(super) struct Handshake {
    transport: Transport,
    #[cfg_attr(not(feature = "rustls"), expect(dead_code))]
    host: String,
}

pub(super) struct Stream {
    inner: Box<dyn Duplex>,
    /// The hash of the server's certificate, for channel binding.
    end_point: Option<Vec<u8>>,
    /// The first bytes from the server, if the connection is not encrypted.
    first_bytes: Option<Vec<u8>>,
}

trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for T {}

impl MakeTlsConnect<Socket> for Transport {
    type Stream = Stream;
    type TlsConnect = Handshake;
    type Error = Infallible;

    fn make_tls_connect(&mut self, host: &str) -> Result<Handshake, Infallible> {
        Ok(Handshake { transport: self.clone(), host: host.to_owned() })
    }
}

impl TlsConnect<Socket> for Handshake {
    type Stream = Stream;
    type Error = io::Error;
    type Future = BoxFuture<io::Result<Stream>>;

    fn connect(self, socket: Socket) -> Self::Future {
        Box::pin(async move {
            match self.transport {
                Transport::Clear => Ok(Stream {
                    inner: Box::new(socket),
                    end_point: None,
                    first_bytes: Some(Vec::new()),
                }),
                #[cfg(feature = "rustls")]
                Transport::Unverified(settings) => {
                    // A name that no certificate can have, such as `db..example`, is no obstacle here.
                    let unnamed = ServerName::from(std::net::Ipv4Addr::UNSPECIFIED);
                    let name = ServerName::try_from(self.host).unwrap_or(unnamed);
                    let connector = tokio_rustls::TlsConnector::from(settings);
                    connector.connect(name, socket).await.map(Stream::encrypted)
                }
                #[cfg(feature = "rustls")]
                Transport::Verified(tls) => {
                    tls.connect(&self.host, socket).await.map(Stream::encrypted)
                }
            }
        })
    }
}

#[cfg(feature = "rustls")]
impl Stream {
    fn encrypted(stream: tokio_rustls::client::TlsStream<Socket>) -> Self {
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let end_point = certificate.and_then(|certificate| super::binding::end_point(certificate));
        Self { inner: Box::new(stream), end_point, first_bytes: None }
    }
}

impl TlsStream for Stream {
    fn channel_binding(&self) -> ChannelBinding {
        self.end_point
            .clone()
            .map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        if let Some(first) = &mut self.first_bytes {
            let missing = REQUEST_FOR_PLAIN_PASSWORD.len() - first.len();
            first.extend(buffer.filled()[start..].iter().take(missing));
            if first == REQUEST_FOR_PLAIN_PASSWORD {
                buffer.set_filled(start);
                return Poll::Ready(Err(io::Error::other(PASSWORD_WITHHELD)));
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

/// The text of the error with which [`Transport::Clear`] ends a connection.
pub(super) const PASSWORD_WITHHELD: &str = "the password was not sent";

/// The message `AuthenticationCleartextPassword`. The driver answers it only as the server's first one.
const REQUEST_FOR_PLAIN_PASSWORD: &[u8] = b"R\0\0\0\x08\0\0\0\x03";
