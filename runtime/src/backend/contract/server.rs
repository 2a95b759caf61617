//! A redis-server for a single test.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::{CLAIM, TestStore};
use crate::backend::Backend;
use crate::backend::redis::{RedisBackend, RedisConfig, config_from_url};
use crate::backend::toolkit::settings::ConnectionSettings;

/// A running server that makes clients of itself. Killed on drop.
pub(crate) struct RedisServer(testkit::RedisServer);

impl RedisServer {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    pub(crate) fn start_with(settings: &[&str]) -> Self {
        Self(testkit::RedisServer::with_arguments(settings))
    }

    pub(crate) fn config(&self) -> RedisConfig {
        patient(config_from_url(&self.url()).unwrap())
    }

    pub(crate) fn backend(&self) -> RedisBackend {
        RedisBackend::new(self.config())
    }
}

impl Deref for RedisServer {
    type Target = testkit::RedisServer;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl TestStore for RedisServer {
    fn backend(&self) -> Arc<dyn Backend> {
        let mut config = self.config();
        config.settings.claim = CLAIM;
        Arc::new(RedisBackend::new(config))
    }

    fn get(&self, key: &str) -> Option<String> {
        self.run(&["GET", key])
    }

    fn is_empty(&self) -> bool {
        self.run::<Vec<String>>(&["KEYS", "*"]).is_empty()
    }

    fn listeners(&self) -> Option<usize> {
        // Do not count the channel that all clients share.
        let channels: Vec<String> = self.run(&["PUBSUB", "CHANNELS"]);
        Some(channels.iter().filter(|name| *name != "distlock:all").count())
    }

    fn put(&self, key: &str, value: &str, ttl: Option<Duration>) {
        let ttl_ms = ttl.map(|ttl| ttl.as_millis().to_string());
        let mut words = vec!["SET", key, value];
        words.extend(ttl_ms.iter().flat_map(|ttl_ms| ["PX", ttl_ms]));
        self.run::<()>(&words);
    }

    fn put_other_type(&self, key: &str) {
        self.run::<()>(&["DEL", key]);
        self.run::<()>(&["RPUSH", key, "x"]);
    }

    fn remove(&self, key: &str) {
        self.run::<()>(&["DEL", key]);
    }
}

/// Gives `config` timeouts that outlast a stall of a busy machine.
pub(crate) fn patient(config: RedisConfig) -> RedisConfig {
    let timeout = Duration::from_secs(20);
    RedisConfig { settings: ConnectionSettings::with_timeouts(timeout), ..config }
}
