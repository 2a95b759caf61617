//! Locks in Redisson's format, so that this library and Java services exclude each other.
//!
//! A lock is a hash under the key. There is no queue: as in Redisson, every waiter retries when it
//! is notified of a release. Connections work as for the default format; only the requests differ.
//! For a cluster see `cluster/redisson.rs`.

use std::sync::{Arc, Weak};

use self::contenders::Contenders;
use super::channel::RedisChannel;
use super::config::RedisConfig;
use super::format::LockFormat;
use super::listener::Listener;
use super::server::Server;
use crate::backend::toolkit::per_runtime::{Connect, Opened, PerRuntime};
use crate::backend::toolkit::reporter::Reporter;
use crate::backend::{Capabilities, Events, StoreWarning};

pub(super) mod channel;
pub(super) mod contenders;
pub(super) mod names;
mod one_server;
pub(super) mod reply;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) type RedissonBackend = PerRuntime<Redisson>;

/// A single server, or the primary of a service that sentinels monitor, with Redisson's locks.
#[derive(Debug)]
pub(crate) struct Redisson {
    server: Arc<Server>,
}

impl RedissonBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: RedisConfig) -> Self {
        Self::of(Redisson { server: Arc::new(Server::new(config)) })
    }
}

impl Connect for Redisson {
    fn capabilities(&self) -> Capabilities {
        LockFormat::Redisson.capabilities()
    }

    async fn connect(&self, reporter: Reporter) -> Opened {
        let redis = RedisChannel::open(Arc::clone(&self.server), Arc::new(reporter), None).await?;
        Ok(one_server::channel(redis, None))
    }

    async fn open_listening(&self, events: Weak<dyn Events>) -> Opened {
        let contenders = Arc::new(Contenders::default());
        let listener = Arc::new(Listener::new(events, Some(Arc::clone(&contenders))));
        let every_lock = Some(Arc::from(names::EVERY_CHANNEL));
        let redis = RedisChannel::open(Arc::clone(&self.server), listener, every_lock).await?;
        Ok(one_server::channel(redis, Some(contenders)))
    }

    fn take_warnings(&self) -> Vec<StoreWarning> {
        self.server.take_warnings()
    }
}
