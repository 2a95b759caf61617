//! Locks in MariaDB and MySQL.
//!
//! A lock is a row (`tables.sql`). Each request is a [`step`]: one message of complete
//! transactions, so a frozen client never keeps a row locked. All times use the database's clock.
//!
//! The database cannot notify clients that a lock is free. So there is no queue, and waiters poll.
//!
//! A client has one connection for each runtime that calls it, and one for the driver.

use std::sync::{Arc, Weak};

use self::channel::MysqlChannel;
pub(crate) use self::config::MysqlConfig;
pub use self::examine::MysqlSession;
use super::toolkit::per_runtime::{PerRuntime, current_runtime};
use super::toolkit::reporter::Reporter;
use super::{Backend, BoxFuture, Capabilities, Channel, Events, StoreResult};

mod abandoned;
mod channel;
mod config;
mod connection;
mod error;
mod examine;
mod greeting;
mod message;
mod migrate;
mod probes;
mod queue;
mod responder;
mod row;
mod step;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(feature = "rustls")]
mod tls;
mod url;

/// A database as one client sees it.
#[derive(Debug)]
pub(crate) struct MysqlBackend {
    config: Arc<MysqlConfig>,
    channels: PerRuntime<MysqlChannel>,
}

impl MysqlBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: MysqlConfig) -> Self {
        Self { config: Arc::new(config), channels: PerRuntime::default() }
    }
}

impl Backend for MysqlBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            shared: Err(
                "MariaDB and MySQL do not support shared or limited locks: use Redis or PostgreSQL",
            ),
            min_hold: Ok(()),
            detach: Ok(()),
            admin: Ok(()),
            ..Capabilities::NONE
        }
    }

    fn migrate(&self) -> BoxFuture<StoreResult<()>> {
        let config = Arc::clone(&self.config);
        Box::pin(async move {
            current_runtime()?;
            migrate::migrate(&config).await
        })
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        Some(self.channels.current()?)
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let config = Arc::clone(&self.config);
        let opening = self.channels.open(|reporter| async move {
            MysqlChannel::open(&config, false, reporter).await.map(Arc::new)
        });
        Box::pin(async move { Ok(opening.await? as _) })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let config = Arc::clone(&self.config);
        Box::pin(async move {
            current_runtime()?;
            let channel = MysqlChannel::open(&config, true, Reporter::to(events)).await?;
            Ok(Arc::new(channel) as Arc<dyn Channel>)
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.channels.tell_losses_to(events);
    }
}
