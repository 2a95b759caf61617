//! A cluster of three redis-servers that the tests of this process share, one after the other.

use std::collections::HashSet;
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use redis::{FromRedisValue, RedisResult};

use super::server::{RedisServer, patient};
use super::{Ability, CLAIM, TestStore};
use crate::backend::Backend;
use crate::backend::redis::{ClusterBackend, cluster_from_url};

/// A running cluster, killed on drop.
pub(crate) struct Cluster {
    nodes: Vec<RedisServer>,
}

/// One test's exclusive use of the shared cluster, which starts out empty.
pub(crate) struct Visit {
    cluster: Arc<Cluster>,
    _turn: MutexGuard<'static, ()>,
}

impl Visit {
    pub(crate) fn begin() -> Self {
        static SHARED: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
        static TURN: Mutex<()> = Mutex::new(());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        // Take a reference before waiting for `TURN`, so that the cluster stays up for waiting
        // tests.
        let cluster = shared.upgrade().unwrap_or_else(|| {
            let cluster = Arc::new(Cluster::start(&[]));
            *shared = Arc::downgrade(&cluster);
            cluster
        });
        drop(shared);
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        cluster.nodes.iter().for_each(|node| node.run(&["FLUSHALL"]));
        Self { cluster, _turn: turn }
    }
}

impl std::ops::Deref for Visit {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Cluster {
    pub(crate) fn start(settings: &[&str]) -> Self {
        let nodes: Vec<_> = (0..NODES).map(|_| node(settings)).collect();
        let share = SLOTS / NODES;
        for (index, node) in nodes.iter().enumerate() {
            let first = index * share;
            let last = if index + 1 == NODES { SLOTS - 1 } else { first + share - 1 };
            // List every slot: Redis 6.2 has no command for a range.
            let slots: Vec<_> = (first..=last).map(|slot| slot.to_string()).collect();
            let words = ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots.iter().map(String::as_str));
            node.run::<()>(&words.collect::<Vec<_>>());
            node.run::<()>(&["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
            node.run::<()>(&["CLUSTER", "MEET", "127.0.0.1", &nodes[0].port().to_string()]);
        }
        let deadline = Instant::now() + Duration::from_secs(20);
        let is_ready = |node: &RedisServer| {
            let info: String = node.run(&["CLUSTER", "INFO"]);
            info.contains("cluster_state:ok") && info.contains("cluster_known_nodes:3")
        };
        while !nodes.iter().all(is_ready) {
            assert!(Instant::now() < deadline, "the cluster does not get ready");
            thread::sleep(Duration::from_millis(20));
        }
        Self { nodes }
    }

    pub(crate) fn nodes(&self) -> &[RedisServer] {
        &self.nodes
    }

    pub(crate) fn url(&self) -> String {
        format!("redis-cluster://{},{}", self.nodes[0].address(), self.nodes[1].address())
    }

    pub(crate) fn backend(&self) -> ClusterBackend {
        let mut config = cluster_from_url(&self.url()).unwrap();
        config.node = patient(config.node);
        ClusterBackend::new(config)
    }

    /// Runs a command on the node that serves its key.
    pub(crate) fn run<T: FromRedisValue>(&self, words: &[&str]) -> T {
        let replies = self.nodes.iter().map(|node| node.try_run(words));
        let is_ours = |reply: &RedisResult<T>| {
            !reply.as_ref().is_err_and(|error| error.redirect_node().is_some())
        };
        replies.into_iter().find(is_ours).unwrap().unwrap()
    }
}

impl TestStore for Visit {
    fn abilities(&self) -> &'static [Ability] {
        &[
            Ability::Admin,
            Ability::Claims,
            Ability::ForeignValues,
            Ability::Groups,
            Ability::Leases,
            Ability::Messages,
            Ability::Node,
            Ability::Queue,
        ]
    }

    fn backend(&self) -> Arc<dyn Backend> {
        let mut config = cluster_from_url(&self.url()).unwrap();
        config.node = patient(config.node);
        config.node.claim = CLAIM;
        Arc::new(ClusterBackend::new(config))
    }

    fn get(&self, key: &str) -> Option<String> {
        self.run(&["GET", key])
    }

    fn is_empty(&self) -> bool {
        self.nodes.iter().all(|node| node.run::<u64>(&["DBSIZE"]) == 0)
    }

    fn listeners(&self) -> Option<usize> {
        let mut names = HashSet::new();
        for node in &self.nodes {
            for kind in ["CHANNELS", "SHARDCHANNELS"] {
                let channels: Vec<String> = node.run(&["PUBSUB", kind]);
                // Do not count the channel that all clients share.
                let channels = channels.iter().filter(|name| *name != "distlock:all");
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

/// Starts a node on a low port, since the cluster bus uses that port plus 10 000.
fn node(settings: &[&str]) -> RedisServer {
    let settings =
        [&["--cluster-enabled", "yes", "--cluster-node-timeout", "2000"], settings].concat();
    for _ in 0..100 {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port() / 3;
        drop(socket);
        if let Some(server) = RedisServer::try_start_on(port, &settings) {
            return server;
        }
    }
    panic!("redis-server did not start on any of a hundred ports");
}

const NODES: usize = 3;
const SLOTS: usize = 16_384;
