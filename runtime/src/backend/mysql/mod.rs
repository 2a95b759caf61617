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
use super::toolkit::per_runtime::{Connect, Opened, PerRuntime, current_runtime};
use super::toolkit::reporter::Reporter;
use super::{Capabilities, Events, StoreResult};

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

pub(crate) type MysqlBackend = PerRuntime<Mysql>;

/// A database as one client sees it.
#[derive(Debug)]
pub(crate) struct Mysql {
    config: Arc<MysqlConfig>,
}

impl MysqlBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: MysqlConfig) -> Self {
        Self::of(Mysql { config: Arc::new(config) })
    }
}

impl Connect for Mysql {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            shared: Err("MariaDB and MySQL do not support read locks or semaphores: use Redis or \
                         PostgreSQL"),
            min_hold: Ok(()),
            detach: Ok(()),
            admin: Ok(()),
            answers_in_order: true,
            ..Capabilities::NONE
        }
    }

    async fn migrate(&self) -> StoreResult<()> {
        current_runtime()?;
        migrate::migrate(&self.config).await
    }

    async fn connect(&self, reporter: Reporter) -> Opened {
        Ok(Arc::new(MysqlChannel::open(&self.config, false, reporter).await?))
    }

    async fn open_listening(&self, events: Weak<dyn Events>) -> Opened {
        Ok(Arc::new(MysqlChannel::open(&self.config, true, Reporter::to(events)).await?))
    }
}
