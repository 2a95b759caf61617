//! Adapts `Tls` to the traits of tokio-postgres. The existing adapter crates do not fit: Cargo
//! cannot enable a dependency only when both `postgres` and `tls` are on.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::Socket;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};

use super::binding::end_point;
use super::config::{PostgresConfig, Server};
use crate::backend::toolkit::tls::{self, Tls};
use crate::backend::{BoxFuture, StoreError};

/// Encrypts connections with the settings of a client, if it has any.
pub(super) struct Connector(pub(super) Option<Tls>);

/// Encrypts a connection to a host.
pub(super) struct Handshake {
    tls: Option<Tls>,
    host: String,
}

pub(super) struct Encrypted(tokio_rustls::client::TlsStream<Socket>);

impl PostgresConfig {
    /// Builds the TLS settings from the URL's files and the builder's `pem`, once for all
    /// connections.
    pub(crate) fn secured(self) -> Result<Self, String> {
        let pem = &self.settings.pem;
        let is_encrypted = |server: &Server| server.config.get_ssl_mode() != SslMode::Disable;
        if !self.servers.iter().chain(&self.direct).any(is_encrypted) {
            let text = "certificates are set, but the URL does not enable TLS: add sslmode=require";
            return if pem.is_empty() { Ok(self) } else { Err(text.to_owned()) };
        }
        let encryption = &self.encryption;
        let mut tls = Tls::new(&encryption.files.added_to(pem.clone())?).map_err(|error| {
            if encryption.files.is_empty() {
                return error.to_string();
            }
            format!("{error} (in a URL, that is sslrootcert, or sslcert and sslkey)")
        })?;
        if encryption.trusts_any_host {
            tls = tls.for_any_host().map_err(|error| error.to_string())?;
        }
        if encryption.negotiation == SslNegotiation::Direct {
            tls = tls.offering(b"postgresql");
        }
        Ok(Self { tls: Some(tls), ..self })
    }
}

impl MakeTlsConnect<Socket> for Connector {
    type Stream = Encrypted;
    type TlsConnect = Handshake;
    type Error = Infallible;

    fn make_tls_connect(&mut self, host: &str) -> Result<Handshake, Infallible> {
        Ok(Handshake { tls: self.0.clone(), host: host.to_owned() })
    }
}

impl TlsConnect<Socket> for Handshake {
    type Stream = Encrypted;
    type Error = io::Error;
    type Future = BoxFuture<io::Result<Encrypted>>;

    fn connect(self, socket: Socket) -> Self::Future {
        Box::pin(async move {
            let tls = self.tls.ok_or_else(|| io::Error::other("TLS is not configured"))?;
            tls.connect(&self.host, socket).await.map(Encrypted)
        })
    }
}

impl TlsStream for Encrypted {
    fn channel_binding(&self) -> ChannelBinding {
        let certificate = self.0.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let hash = certificate.and_then(|certificate| end_point(certificate));
        hash.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl AsyncRead for Encrypted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// Explains a TLS error from the database `name`. Returns `None` for other errors.
pub(super) fn explain(error: &tokio_postgres::Error, name: &str) -> Option<StoreError> {
    tls::explain(error.source()?.downcast_ref()?, &format!("postgres at {name}"))
}
