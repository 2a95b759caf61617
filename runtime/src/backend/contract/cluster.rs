//! A cluster of three redis-servers that the tests of this process share, one after the other.

use std::collections::HashSet;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use testkit::{Cluster, RedisServer, is_redis_6};

use super::server::patient;
use super::{CLAIM, TestStore};
use crate::backend::Backend;
use crate::backend::redis::{ClusterBackend, cluster_from_url};

/// One test's exclusive use of a cluster, which starts out empty.
pub(crate) struct Visit {
    cluster: Arc<Cluster>,
    _turn: Option<MutexGuard<'static, ()>>,
}

impl Visit {
    /// Waits for the shared cluster.
    pub(crate) fn begin() -> Self {
        static TURN: Mutex<()> = Mutex::new(());
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let cluster = Cluster::shared();
        cluster.primaries().iter().for_each(|node| node.run(&["FLUSHALL"]));
        Self { cluster, _turn: Some(turn) }
    }

    /// Starts a cluster for a test that damages it.
    pub(crate) fn of_new_cluster() -> Self {
        Self { cluster: Arc::new(Cluster::start()), _turn: None }
    }

    pub(crate) fn nodes(&self) -> &[RedisServer] {
        self.cluster.primaries()
    }

    pub(crate) fn backend(&self) -> ClusterBackend {
        let mut config = cluster_from_url(&self.url()).unwrap();
        config.node = patient(config.node);
        ClusterBackend::new(config)
    }
}

impl Deref for Visit {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl TestStore for Visit {
    fn backend(&self) -> Arc<dyn Backend> {
        let mut config = cluster_from_url(&self.url()).unwrap();
        config.node = patient(config.node);
        config.node.settings.claim = CLAIM;
        Arc::new(ClusterBackend::new(config))
    }

    fn get(&self, key: &str) -> Option<String> {
        self.run(&["GET", key])
    }

    fn is_empty(&self) -> bool {
        self.nodes().iter().all(|node| node.run::<u64>(&["DBSIZE"]) == 0)
    }

    fn listeners(&self) -> Option<usize> {
        let mut names = HashSet::new();
        for node in self.nodes() {
            for kind in ["CHANNELS"].into_iter().chain((!is_redis_6()).then_some("SHARDCHANNELS")) {
                let channels: Vec<String> = node.run(&["PUBSUB", kind]);
                // Only the channels for grants, whose names have more parts.
                let channels = channels.iter().filter(|name| name.matches(':').count() > 1);
                // On Redis 6, such a name ends with the node's address instead of the client's name.
                let address = format!(":{}", node.address());
                let channels = channels.map(|name| name.trim_end_matches(&address));
                names.extend(channels.map(|name| name[name.rfind(':').unwrap()..].to_owned()));
            }
        }
        Some(names.len())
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
