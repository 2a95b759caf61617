//! TLS on a Redis connection: the names that a certificate may have, and what an error means.

use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

use redis::RedisError;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::backend::StoreError;
use crate::backend::toolkit::tls::{self, Tls};
use crate::util::mutex::Mutex;

/// Encrypts the connections of a client.
///
/// Cluster nodes and sentinels mostly announce servers by address, while certificates have names.
/// So a certificate may be for the announced host or for a host in the URL. The user trusts those
/// to say where the servers are.
#[derive(Clone)]
pub(crate) struct Encryption {
    tls: Tls,
    /// The hosts in the URL of a cluster or of sentinels.
    names: Arc<[String]>,
    /// The name that suited the last certificate. The next server probably has the same.
    last_name: Arc<Mutex<Option<String>>>,
}

impl Encryption {
    pub(crate) fn new(tls: Tls, names: Arc<[String]>) -> Self {
        Self { tls, names, last_name: Arc::default() }
    }

    /// Connects to `host`. Each name costs a handshake, on a new socket from `connect`.
    pub(super) async fn connect<F: Future<Output = io::Result<TcpStream>>>(
        &self,
        host: &str,
        connect: impl Fn() -> F,
    ) -> io::Result<TlsStream<TcpStream>> {
        let is_announced = !self.names.iter().any(|name| name == host);
        let last_name = self.last_name.lock().clone().filter(|_| is_announced);
        let others = self.names.iter().map(String::as_str).filter(|name| *name != host);
        let mut names: Vec<_> = [host].into_iter().chain(others).collect();
        names.sort_by_key(|name| Some(*name) != last_name.as_deref());
        let mut failure = None;
        for name in names {
            match self.tls.connect(name, connect().await?).await {
                Ok(stream) => {
                    if is_announced {
                        *self.last_name.lock() = Some(name.to_owned());
                    }
                    return Ok(stream);
                }
                Err(error) if name == host => failure = Some(error),
                Err(_) => {}
            }
        }
        Err(failure.expect("the host is among the names"))
    }
}

impl fmt::Debug for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the names: those of a malformed URL may be pieces of a password.
        self.tls.fmt(f)
    }
}

/// Converts a TLS error from the server at `address`. Returns `None` for other errors.
pub(crate) fn explain(error: &RedisError, address: &str) -> Option<StoreError> {
    let source = error.source()?;
    let source = match source.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        Some(shared) => shared.downcast_ref::<io::Error>(),
        None => source.downcast_ref::<io::Error>(),
    };
    tls::explain(source?, &format!("redis at {address}"))
}
