//! Locks in PostgreSQL.
//!
//! A lock is a row. Functions in the database (`sql/`) handle acquiring, queueing and releasing,
//! like the scripts of the Redis store. All times use the database's clock. Each call is one
//! message and one transaction, so a frozen client never keeps a row locked, and poolers work.
//!
//! A client has one connection for each runtime that calls it, and one that listens for the driver.

use std::sync::{Arc, Weak};

use uuid::Uuid;

use self::channel::PostgresChannel;
pub(crate) use self::config::PostgresConfig;
use self::connection::Connection;
pub use self::probe::PostgresProbe;
use self::shared::Shared;
use super::toolkit::per_runtime::{PerRuntime, current_runtime};
use super::toolkit::reporter::Reporter;
use super::{Backend, BoxFuture, Capabilities, Channel, Events, StoreResult, StoreWarning};

mod acquires;
mod admin;
#[cfg(feature = "rustls")]
mod binding;
mod call;
mod channel;
mod config;
mod conflicts;
mod connection;
mod dial;
mod encryption;
mod error;
mod greeting;
mod groups;
mod messages;
mod migrate;
mod probe;
mod renewals;
mod settings;
mod shared;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(feature = "rustls")]
mod tls;
mod url;

/// A database as one client sees it.
#[derive(Debug)]
pub(crate) struct PostgresBackend {
    shared: Arc<Shared>,
    channels: PerRuntime<PostgresChannel>,
    /// The `LISTEN` channel on which this client receives grants.
    name: Arc<str>,
}

impl PostgresBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: PostgresConfig) -> Self {
        Self {
            shared: Arc::new(Shared::new(config)),
            channels: PerRuntime::default(),
            name: format!("distlock_{}", Uuid::new_v4().simple()).into(),
        }
    }
}

impl Backend for PostgresBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities::FULL
    }

    fn migrate(&self) -> BoxFuture<StoreResult<()>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { migrate::migrate(&shared).await })
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        Some(self.channels.current()?)
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let shared = Arc::clone(&self.shared);
        let opening = self.channels.open(|reporter| async move {
            let connection = Connection::open(&shared, None, reporter).await?;
            Ok(Arc::new(PostgresChannel::new(connection, false)))
        });
        Box::pin(async move { Ok(opening.await? as _) })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let (shared, name) = (Arc::clone(&self.shared), Arc::clone(&self.name));
        Box::pin(async move {
            current_runtime()?;
            let connection = Connection::open(&shared, Some(name), Reporter::to(events)).await?;
            Ok(Arc::new(PostgresChannel::new(connection, true)) as Arc<dyn Channel>)
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.channels.tell_losses_to(events);
    }

    fn take_warnings(&self) -> Vec<StoreWarning> {
        self.shared.take_warnings()
    }
}
