//! Each store and topology as a user runs it: the servers have their default timeouts.

use std::any::Any;
use std::time::Duration;

use super::cluster::Cluster;
use super::etcd_server::Etcd;
use super::sentinel::{SentinelOptions, SentinelSetup};
use super::store_server::{StoreServer, finish};
use super::zookeeper_server::ZookeeperServer;

/// Running servers, which stop on drop.
#[derive(Debug)]
pub struct Deployment {
    urls: Vec<String>,
    _servers: Box<dyn Any>,
}

impl Deployment {
    /// Starts `cluster`, `sentinel`, `redisson`, or one of [`StoreServer::NAMES`]. etcd and ZooKeeper
    /// have three nodes.
    pub fn start(name: &str) -> Self {
        match name {
            "cluster" => Self::cluster(),
            "etcd" => {
                let etcd = finish(Etcd::cluster);
                Self::new((0..3).map(|at| format!("etcd://{}", etcd.address(at))).collect(), etcd)
            }
            "redisson" => {
                let redis = Self::start("redis");
                Self::new(vec![format!("redisson+{}", redis.urls[0])], redis)
            }
            "sentinel" => Self::sentinel(),
            "zookeeper" => {
                let servers = ZookeeperServer::start_three_with_default_timeouts();
                let url = |server: &ZookeeperServer| format!("zookeeper://{}", server.address());
                Self::new(servers.iter().map(url).collect(), servers)
            }
            _ => {
                let server = StoreServer::start(name).expect("the name of a store");
                let mut addresses = server.addresses();
                let mut urls = vec![server.url_by(&addresses)];
                while urls.len() < addresses.len() {
                    addresses.rotate_left(1);
                    urls.push(server.url_by(&addresses));
                }
                Self::new(urls, server)
            }
        }
    }

    /// One URL for each node, which names that node first or alone.
    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    fn cluster() -> Self {
        let cluster = Cluster::start();
        let mut urls = Vec::new();
        for node in cluster.primaries() {
            node.run::<()>(&["CONFIG", "SET", "cluster-node-timeout", "15000"]);
            urls.push(format!("redis-cluster://{}", node.address()));
        }
        Self::new(urls, cluster)
    }

    fn sentinel() -> Self {
        let down_after = Duration::from_secs(30);
        let setup = SentinelSetup::with(SentinelOptions { down_after, ..Default::default() });
        let url = |host| format!("redis-sentinel://{host}/{}", SentinelSetup::SERVICE);
        Self::new(setup.hosts().split(',').map(url).collect(), setup)
    }

    fn new(urls: Vec<String>, servers: impl Any) -> Self {
        Self { urls, _servers: Box::new(servers) }
    }
}
