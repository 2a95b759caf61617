//! Locks in MariaDB and MySQL.
//!
//! A lock is a row (`tables.sql`). Each request is a [`step`]: one message of complete
//! transactions, so a frozen client never keeps a row locked. All times use the database's clock.
//!
//! The database cannot notify clients that a lock is free. So there is no queue, and waiters poll.
//!
//! A client has one connection for each runtime that calls it, and one for the driver.

use std::sync::{Arc, Weak};

use tokio::runtime::{self, Handle};

use self::channel::MysqlChannel;
pub(crate) use self::config::MysqlConfig;
use self::listener::Listener;
use super::{
    Backend, BoxFuture, Channel, DriverHome, Events, SpecialKind, StoreError, StoreErrorKind,
    StoreResult,
};
use crate::util::clock::Clock;
use crate::util::pool::Pool;

mod answer;
mod asked;
mod channel;
mod config;
mod connection;
mod error;
mod listener;
mod migrate;
mod step;
#[cfg(test)]
pub(crate) mod tests;

/// A database as one client sees it.
#[derive(Debug)]
pub(crate) struct MysqlBackend {
    config: Arc<MysqlConfig>,
    channels: Arc<Pool<runtime::Id, Arc<MysqlChannel>, StoreError>>,
    listener: Listener,
}

impl MysqlBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: MysqlConfig) -> Self {
        Self { config: Arc::new(config), channels: Arc::default(), listener: Listener::default() }
    }
}

impl Backend for MysqlBackend {
    fn clock(&self) -> Clock {
        Clock::Boot
    }

    fn driver_home(&self) -> DriverHome {
        DriverHome::OwnThread
    }

    fn has_queue(&self) -> bool {
        false
    }

    fn refuses(&self, kind: SpecialKind) -> Option<&'static str> {
        Some(match kind {
            SpecialKind::Group => {
                "locks in MariaDB and MySQL have one holder: use Redis for locks that several hold at once"
            }
            SpecialKind::Lasting => {
                "locks in MariaDB and MySQL are free as soon as they are released, so min_hold is not supported: use \
                 Redis"
            }
            SpecialKind::Inherited => return None,
        })
    }

    fn migrate(&self) -> BoxFuture<StoreResult<()>> {
        let config = Arc::clone(&self.config);
        Box::pin(async move {
            Handle::try_current().map_err(|_| no_runtime())?;
            migrate::migrate(&config).await
        })
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        let channel = self.channels.get(&Handle::try_current().ok()?.id())?;
        Some(channel)
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let (config, channels) = (Arc::clone(&self.config), Arc::clone(&self.channels));
        let listener = self.listener.clone();
        Box::pin(async move {
            let runtime = Handle::try_current().map_err(|_| no_runtime())?.id();
            let open = move || {
                Box::pin(
                    async move { MysqlChannel::open(&config, false, listener).await.map(Arc::new) },
                ) as _
            };
            let opened = channels.get_or_open(runtime, open).await;
            let channel = opened.unwrap_or_else(|| Err(given_up()))?;
            Ok(channel as Arc<dyn Channel>)
        })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let config = Arc::clone(&self.config);
        Box::pin(async move {
            Handle::try_current().map_err(|_| no_runtime())?;
            let listener = Listener::from(events);
            let channel = MysqlChannel::open(&config, true, listener).await?;
            Ok(Arc::new(channel) as Arc<dyn Channel>)
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.listener.set(events);
    }
}

fn no_runtime() -> StoreError {
    StoreError::new(
        StoreErrorKind::Refused,
        "mysql can be reached from within a tokio runtime only: call this from async code on tokio",
    )
}

fn given_up() -> StoreError {
    StoreError::new(
        StoreErrorKind::Unavailable,
        "connecting to mysql ended early: the runtime was shut down, or was built without enable_all",
    )
}
