//! Three hosts, each with a Redis server and a sentinel. A failure is detected after 5 seconds.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use super::{Redis, Replicated, Store, addresses};
use crate::clock::until;
use crate::hosts::{Host, Network};

pub(crate) struct Sentinel {
    /// The first begins as the primary.
    pub(crate) servers: [Redis; 3],
    pub(crate) sentinels: Vec<Redis>,
}

impl Sentinel {
    /// Replaces all sentinels by `count` new ones, which know of no failover. They monitor `primary`,
    /// which is made the primary while no sentinel could undo that.
    pub(crate) fn recreate_sentinels(&mut self, count: usize, primary: &Host) {
        for sentinel in self.sentinels.drain(..) {
            sentinel.host.kill("sentinel");
        }
        let address = primary.address;
        let (primary, replicas): (Vec<_>, Vec<_>) =
            self.servers.iter().partition(|server| server.host.address == address);
        primary[0].ask::<()>("REPLICAOF NO ONE");
        for replica in &replicas {
            replica.ask::<()>(&format!("REPLICAOF {address} 6379"));
        }
        primary[0].await_replicas(replicas.len());

        let settings = format!(
            "sentinel monitor locks {address} 6379 2\n\
             sentinel down-after-milliseconds locks 5000\n\
             sentinel failover-timeout locks 10000"
        );
        let hosts = self.servers[..count].iter().map(|server| Rc::clone(&server.host));
        let start = |host| Redis::launch(host, "sentinel", &settings, &["--sentinel"]);
        self.sentinels = hosts.map(start).collect();
    }

    /// Sets `down-after-milliseconds`: for how long the primary must be silent before it is replaced.
    pub(crate) fn set_down_after(&self, time: Duration) {
        let command = format!("SENTINEL SET locks down-after-milliseconds {}", time.as_millis());
        for sentinel in &self.sentinels {
            sentinel.ask::<()>(&command);
        }
    }

    /// Adds a third replica, on a host without a sentinel. It is never promoted.
    ///
    /// A primary that is cut off together with this replica looks healthy to its clients.
    pub(crate) fn add_replica(&self, network: &Network) -> Redis {
        let settings = format!("replicaof {} 6379\nreplica-priority 0", self.primary().address);
        let replica = Redis::server(network.host("replica"), &settings);
        self.servers[0].await_replicas(3);
        until("the sentinels know the third replica", || {
            self.sentinels.iter().all(|sentinel| state_of(sentinel)["num-slaves"] == "3")
        });
        replica
    }

    /// The address of the primary, according to the sentinel with this index.
    pub(crate) fn named_by(&self, sentinel: usize) -> String {
        state_of(&self.sentinels[sentinel])["ip"].clone()
    }
}

impl Store for Sentinel {
    fn start(network: &Network) -> Self {
        let servers = network.hosts("redis").map(|host| Redis::server(host, ""));
        let mut store = Self { servers, sentinels: Vec::new() };
        store.recreate_sentinels(3, &Rc::clone(&store.servers[0].host));
        until("the sentinels know the replicas and each other", || {
            let mut states = store.sentinels.iter().map(state_of);
            states.all(|state| state["num-slaves"] == "2" && state["num-other-sentinels"] == "2")
        });
        store
    }

    fn url(&self) -> String {
        let hosts = self.servers.iter().map(|server| &*server.host);
        format!("redis-sentinel://{}/locks", addresses(hosts))
    }

    fn primary(&self) -> &Host {
        &self.servers[0].host
    }
}

impl Replicated for Sentinel {
    fn replicas(&self) -> &[Redis] {
        &self.servers[1..]
    }

    fn promoted(&self) -> Option<&Redis> {
        let named = [self.named_by(1), self.named_by(2)];
        let is_named = |host: &Host| named.iter().all(|it| *it == host.address.to_string());
        self.replicas().iter().find(|replica| is_named(&replica.host))
    }
}

fn state_of(sentinel: &Redis) -> HashMap<String, String> {
    sentinel.ask("SENTINEL MASTER locks")
}
