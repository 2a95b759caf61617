//! A ZooKeeper server that the tests of this process share, each with a path of its own.

use std::sync::Arc;
use std::time::Duration;

use testkit::ZookeeperServer;
use uuid::Uuid;

use super::{LEASE, TestStore};
use crate::backend::Backend;
use crate::backend::zookeeper::{ZookeeperBackend, ZookeeperConfig, owners};

/// A test's root path on the shared server.
pub(crate) struct Path {
    pub(crate) server: &'static ZookeeperServer,
    pub(crate) root: String,
}

impl Path {
    pub(crate) fn new() -> Self {
        Self { server: ZookeeperServer::shared(), root: format!("/{}", Uuid::new_v4().simple()) }
    }

    pub(crate) fn config(&self) -> ZookeeperConfig {
        // Make the session as long as `LEASE`, so that remaining times match the other stores.
        let (address, root, session) = (self.server.address(), &self.root, LEASE.as_secs());
        let url = format!("zookeeper://{address}{root}?session={session}s");
        let mut config = ZookeeperConfig::from_url(&url).unwrap();
        // Longer than the busiest machine needs, also for a page of a list: a thousand requests
        // that share one timeout.
        let timeout = Duration::from_secs(20);
        (config.settings.connect_timeout, config.settings.response_timeout) = (timeout, timeout);
        config
    }
}

impl TestStore for Path {
    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(ZookeeperBackend::new(self.config()))
    }

    fn get(&self, key: &str) -> Option<String> {
        let nodes = self.server.ephemeral_nodes();
        owners(&self.root, key, &nodes).first().map(|owner| owner.as_ref().to_owned())
    }

    fn is_empty(&self) -> bool {
        self.server.ephemeral_nodes().iter().all(|node| !node.starts_with(&self.root))
    }
}
