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
use crate::backend::toolkit::per_runtime::{PerRuntime, current_runtime};
use crate::backend::{
    Backend, BoxFuture, Capabilities, Channel, Events, StoreResult, StoreWarning,
};

pub(super) mod channel;
pub(super) mod contenders;
pub(super) mod names;
mod one_server;
pub(super) mod reply;
#[cfg(test)]
pub(crate) mod tests;

/// A single server, or the primary of a service that sentinels monitor, with Redisson's locks.
#[derive(Debug)]
pub(crate) struct RedissonBackend {
    server: Arc<Server>,
    runtimes: PerRuntime<RedisChannel>,
}

impl RedissonBackend {
    /// Creates the backend without connecting.
    pub(crate) fn new(config: RedisConfig) -> Self {
        Self { server: Arc::new(Server::new(config)), runtimes: PerRuntime::default() }
    }
}

impl Backend for RedissonBackend {
    fn capabilities(&self) -> Capabilities {
        LockFormat::Redisson.capabilities()
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        self.runtimes.current().map(|redis| one_server::channel(redis, None))
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let opening = self.runtimes.open_to(&self.server);
        Box::pin(async move { Ok(one_server::channel(opening.await?, None)) })
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let server = Arc::clone(&self.server);
        Box::pin(async move {
            current_runtime()?;
            let contenders = Arc::new(Contenders::default());
            let listener = Arc::new(Listener::new(events, Some(Arc::clone(&contenders))));
            let every_lock = Arc::from(names::EVERY_CHANNEL);
            let redis = RedisChannel::open(server, listener, Some(every_lock)).await?;
            Ok(one_server::channel(redis, Some(contenders)))
        })
    }

    fn tell_losses_to(&self, events: Weak<dyn Events>) {
        self.runtimes.tell_losses_to(events);
    }

    fn take_warnings(&self) -> Vec<StoreWarning> {
        self.server.take_warnings()
    }
}
