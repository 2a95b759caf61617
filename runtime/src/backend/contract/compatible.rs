//! Kvrocks or twemproxy for a single test.

use std::sync::Arc;
use std::time::Duration;

use testkit::CompatibleServer;

use super::server::patient;
use super::{CLAIM, TestStore};
use crate::backend::Backend;
use crate::backend::redis::{RedisBackend, config_from_url};

impl TestStore for CompatibleServer {
    fn backend(&self) -> Arc<dyn Backend> {
        let mut config = patient(config_from_url(&self.url()).unwrap());
        config.settings.claim = CLAIM;
        Arc::new(RedisBackend::new(config))
    }

    fn get(&self, key: &str) -> Option<String> {
        self.run(&["GET", key])
    }

    fn is_empty(&self) -> bool {
        self.keys().is_empty()
    }

    fn put(&self, key: &str, value: &str, ttl: Option<Duration>) {
        let ttl_ms = ttl.map(|ttl| ttl.as_millis().to_string());
        let mut words = vec!["SET", key, value];
        words.extend(ttl_ms.iter().flat_map(|ttl_ms| ["PX", ttl_ms]));
        self.run::<()>(&words);
    }

    fn put_other_type(&self, key: &str) {
        self.remove(key);
        self.run::<()>(&["RPUSH", key, "x"]);
    }

    fn remove(&self, key: &str) {
        self.run::<()>(&["DEL", key]);
    }
}
