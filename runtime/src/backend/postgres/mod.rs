//! Locks in PostgreSQL.
//!
//! A lock is a row. Functions in the database (`sql/`) handle acquiring, queueing and releasing,
//! like the scripts of the Redis store. All times use the database's clock. Each call is one
//! message and one transaction, so a frozen client never keeps a row locked, and poolers work.
//!
//! A client has one connection for each runtime that calls it, and one that listens for the driver.

use std::sync::{Arc, OnceLock, Weak};

use tokio::runtime::{self, Handle};
use uuid::Uuid;

use self::channel::PostgresChannel;
pub(crate) use self::config::PostgresConfig;
use self::connection::Connection;
use super::{
    Backend, BoxFuture, Channel, DriverHome, Events, StoreError, StoreErrorKind, StoreResult,
};
use crate::util::clock::Clock;
use crate::util::pool::Pool;

mod admin;
mod call;
mod channel;
mod config;
mod connection;
mod dial;
mod error;
mod messages;
mod migrate;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(feature = "tls")]
mod tls;

/// A database as one client sees it.
#[derive(Debug)]
pub(crate) struct PostgresBackend {
    config: Arc<PostgresConfig>,
    channels: Arc<Pool<runtime::Id, Arc<PostgresChannel>, StoreError>>,
    /// Told when a connection is lost.
    losses: Arc<OnceLock<Weak<dyn Events>>>,
    /// The `LISTEN` channel on which this client receives grants.
    name: Arc<str>,
}

impl PostgresBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: PostgresConfig) -> Self {
        Self {
            config: Arc::new(config),
            channels: Arc::default(),
            losses: Arc::default(),
            name: format!("distlock_{}", Uuid::new_v4().simple()).into(),
        }
    }
}

impl Backend for PostgresBackend {
    fn clock(&self) -> Clock {
        Clock::Boot
    }

    fn driver_home(&self) -> DriverHome {
        DriverHome::OwnThread
    }

    fn migrate(&self) -> BoxFuture<StoreResult<()>> {
        let config = Arc::clone(&self.config);
        Box::pin(async move { migrate::migrate(&config).await })
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        let channel = self.channels.get(&Handle::try_current().ok()?.id())?;
        Some(channel)
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let (config, channels) = (Arc::clone(&self.config), Arc::clone(&self.channels));
        let losses = Arc::clone(&self.losses);
        Box::pin(async move {
            let runtime = Handle::try_current().map_err(|_| no_runtime())?.id();
            let pool = Arc::downgrade(&channels);
            let open = move || {
                Box::pin(async move {
                    let lost = move || {
                        // Remove the dead channel now: its runtime may never replace it.
                        let is_closed = |channel: &Arc<PostgresChannel>| !channel.is_open();
                        drop(pool.upgrade().map(|pool| pool.remove(&runtime, is_closed)));
                        if let Some(events) = losses.get().and_then(Weak::upgrade) {
                            events.interrupted();
                        }
                    };
                    let connection = Connection::open(&config, None, Box::new(lost)).await?;
                    Ok(Arc::new(PostgresChannel::new(connection, false)))
                }) as _
            };
            let opened = channels.get_or_open(runtime, open).await;
            let channel = opened.unwrap_or_else(|| Err(given_up()))?;
            Ok(channel as Arc<dyn Channel>)
        })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let (config, name) = (Arc::clone(&self.config), Arc::clone(&self.name));
        Box::pin(async move {
            Handle::try_current().map_err(|_| no_runtime())?;
            let told = Weak::clone(&events);
            let lost = move || {
                if let Some(events) = told.upgrade() {
                    events.interrupted();
                }
            };
            let listener = Some((name, events));
            let connection = Connection::open(&config, listener, Box::new(lost)).await?;
            Ok(Arc::new(PostgresChannel::new(connection, true)) as Arc<dyn Channel>)
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        // A client calls this once; later calls are ignored.
        let _ = self.losses.set(events);
    }
}

fn no_runtime() -> StoreError {
    StoreError::new(
        StoreErrorKind::Refused,
        "postgres can be reached from within a tokio runtime only: call this from async code on tokio",
    )
}

fn given_up() -> StoreError {
    StoreError::new(
        StoreErrorKind::Unavailable,
        "connecting to postgres ended early: the runtime was shut down, or was built without enable_all",
    )
}
