//! A real Redis Cluster of three primaries, optionally with a replica each and a proxy in front of
//! every node. Tests can move slots, and fail over, kill or freeze primaries.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use redis::{FromRedisValue, RedisResult};

use super::eventually::eventually_blocking;
use super::port::free_port;
use super::proxy::Proxy;
use super::redis_server::{Data, RedisServer};
use super::replication::wait_for_replication;

/// A running cluster; dropping it stops its servers. Its methods block, some for seconds.
#[derive(Debug)]
pub struct Cluster {
    /// The initial primaries, then their replicas in the same order.
    servers: Vec<RedisServer>,
    ids: Vec<String>,
    /// One proxy per server, or none. Each node announces the address of its proxy.
    proxies: Vec<Proxy>,
}

/// The optional parts of a cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plan {
    pub replicas: bool,
    pub proxies: bool,
}

/// A slot that is on its way to another primary.
#[derive(Debug)]
#[must_use]
pub struct Migration<'a> {
    cluster: &'a Cluster,
    slot: u16,
    from: usize,
    to: usize,
}

impl Cluster {
    /// Starts three primaries, without replicas or proxies.
    pub fn start() -> Self {
        Self::planned(Plan::default())
    }

    /// The cluster that the tests of this process share: for tests that keep to keys of their own and
    /// neither disturb it nor count its commands. It runs until the process ends.
    pub fn shared() -> Arc<Self> {
        static SHARED: LazyLock<Arc<Cluster>> = LazyLock::new(|| {
            let cluster = Cluster::start();
            cluster.servers.iter().for_each(RedisServer::stop_at_exit);
            Arc::new(cluster)
        });
        Arc::clone(&SHARED)
    }

    pub fn planned(plan: Plan) -> Self {
        assert!(!(plan.replicas && plan.proxies), "a replica cannot sync through a node's proxy");
        let count = if plan.replicas { 2 * PRIMARIES } else { PRIMARIES };
        let (mut servers, mut proxies) = (Vec::new(), Vec::new());
        for _ in 0..count {
            if plan.proxies {
                let (server, proxy) = Self::node_behind_proxy(NODE_ARGUMENTS);
                servers.push(server);
                proxies.push(proxy);
            } else {
                servers.push(RedisServer::with_arguments(NODE_ARGUMENTS));
            }
        }
        let ids = servers.iter().map(|server| server.run(&["CLUSTER", "MYID"])).collect();
        let cluster = Self { servers, ids, proxies };
        cluster.join();
        if !plan.replicas {
            // The short timeout made the nodes meet quickly. No node can take over here, so it would
            // only let a busy machine take the cluster down.
            for server in &cluster.servers {
                server.run::<()>(&["CONFIG", "SET", "cluster-node-timeout", "60000"]);
            }
        }
        cluster
    }

    /// Starts a cluster with one shard. Returns its primary, and its replica.
    pub fn one_shard() -> [RedisServer; 2] {
        let nodes = [(); 2].map(|()| RedisServer::with_arguments(NODE_ARGUMENTS));
        let [primary, replica] = &nodes;
        give_slots(primary, 0..=SLOTS - 1);
        let [port, bus] = [primary.port(), primary.port() + 10_000].map(|port| port.to_string());
        replica.run::<()>(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus]);
        let id: String = primary.run(&["CLUSTER", "MYID"]);
        eventually_blocking("the replica knows its primary", LIMIT, || {
            replica.try_run::<()>(&["CLUSTER", "REPLICATE", &id]).is_ok()
        });
        eventually_blocking("the primary serves, and knows its replica", LIMIT, || {
            primary.run::<String>(&["CLUSTER", "INFO"]).contains("cluster_state:ok")
                && primary.run::<String>(&["CLUSTER", "NODES"]).contains("slave")
        });
        wait_for_replication(primary, replica, None);
        nodes
    }

    /// Starts a node that announces the port of a proxy as its own.
    pub fn node_behind_proxy(arguments: &[&str]) -> (RedisServer, Proxy) {
        // Redis 6.2 ignores this setting if it is changed after the start.
        let port = free_port();
        let announce = ["--cluster-announce-port", &port.to_string()];
        let server = RedisServer::with_arguments(&[arguments, &announce].concat());
        let proxy = Proxy::start_on(port, server.address());
        (server, proxy)
    }

    fn join(&self) {
        let first = &self.servers[0];
        for (index, server) in self.servers.iter().enumerate() {
            let epoch = (index + 1).to_string();
            server.run::<()>(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch]);
            if let Some([first, last]) = share(index) {
                give_slots(server, first..=last);
            }
            if index > 0 {
                let [port, bus] =
                    [first.port(), first.port() + 10_000].map(|port| port.to_string());
                server.run::<()>(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus]);
            }
        }
        for (index, replica) in self.servers.iter().enumerate().skip(PRIMARIES) {
            // The replica may not know its primary yet.
            let words = ["CLUSTER", "REPLICATE", &self.ids[index - PRIMARIES]];
            eventually_blocking("the replica knows its primary", LIMIT, || {
                replica.try_run::<()>(&words).is_ok()
            });
        }
        let all = format!("cluster_known_nodes:{}\r", self.servers.len());
        eventually_blocking("every node knows all of the cluster", LIMIT, || {
            self.servers.iter().all(|server| {
                let info: String = server.run(&["CLUSTER", "INFO"]);
                info.contains("cluster_state:ok") && info.contains(&all) && self.agrees(server)
            })
        });
        for (primary, replica) in self.servers.iter().zip(&self.servers[PRIMARIES..]) {
            wait_for_replication(primary, replica, None);
        }
    }

    /// Whether `server` lists every node at its announced address, and knows all replicas.
    fn agrees(&self, server: &RedisServer) -> bool {
        let nodes: String = server.run(&["CLUSTER", "NODES"]);
        (0..self.servers.len()).all(|index| nodes.contains(&format!("{}@", self.address(index))))
            && nodes.matches("slave").count() == self.servers.len() - PRIMARIES
    }

    /// The URL for a client, which names two of the nodes.
    pub fn url(&self) -> String {
        format!("redis-cluster://{},{}", self.address(0), self.address(1))
    }

    /// Where clients reach a node.
    pub fn address(&self, index: usize) -> SocketAddr {
        self.proxies.get(index).map_or_else(|| self.servers[index].address(), Proxy::address)
    }

    pub fn server(&self, index: usize) -> &RedisServer {
        &self.servers[index]
    }

    pub fn proxy(&self, index: usize) -> &Proxy {
        &self.proxies[index]
    }

    /// The initial primaries.
    pub fn primaries(&self) -> &[RedisServer] {
        &self.servers[..PRIMARIES]
    }

    /// A unique key in a slot that the primary at `index` serves initially.
    pub fn key_at(&self, index: usize, prefix: &str) -> String {
        let [first, last] = share(index).expect("a primary");
        loop {
            let key = super::unique_key(prefix);
            if (first..=last).contains(&self.slot(&key)) {
                return key;
            }
        }
    }

    /// The index of the primary that serves `key` initially.
    pub fn initial_primary_of(&self, key: &str) -> usize {
        let serves = |[first, last]: [u16; 2]| (first..=last).contains(&self.slot(key));
        (0..PRIMARIES)
            .find(|index| share(*index).is_some_and(serves))
            .expect("all slots are served")
    }

    pub fn slot(&self, key: &str) -> u16 {
        let bytes = key.as_bytes();
        let tag = bytes.iter().position(|byte| *byte == b'{').and_then(|start| {
            let rest = &bytes[start + 1..];
            let length = rest.iter().position(|byte| *byte == b'}')?;
            (length > 0).then(|| &rest[..length])
        });
        let crc = tag.unwrap_or(bytes).iter().fold(0_u16, |crc, byte| {
            (0..8).fold(crc ^ u16::from(*byte) << 8, |crc, _| {
                if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 }
            })
        });
        crc % SLOTS
    }

    /// Runs a command about a key on the node that serves it.
    pub fn run<T: FromRedisValue>(&self, words: &[&str]) -> T {
        let mut last = None;
        for server in &self.servers {
            match server.try_run(words) {
                Ok(reply) => return reply,
                Err(error) => last = Some(error),
            }
        }
        panic!("no node runs {words:?}: {last:?}");
    }

    /// The value of `key`.
    pub fn get(&self, key: &str) -> Option<String> {
        self.run(&["GET", key])
    }

    /// How often the servers ran a command, scripts included.
    pub fn calls_of(&self, command: &str) -> u64 {
        (0..self.servers.len()).map(|index| self.calls_at(index, command)).sum()
    }

    /// How often the server at `index` ran a command, scripts included.
    pub fn calls_at(&self, index: usize, command: &str) -> u64 {
        let stats: String = self.servers[index].run(&["INFO", "commandstats"]);
        let line = format!("cmdstat_{command}:calls=");
        let count = stats.lines().find_map(|stat| stat.strip_prefix(&line)?.split(',').next());
        count.map_or(0, |count| count.parse().expect("a number"))
    }

    /// Starts migrating the slot of `key` between two primaries, without moving any keys yet.
    pub fn begin_to_move(&self, key: &str, from: usize, to: usize) -> Migration<'_> {
        let migration = Migration { cluster: self, slot: self.slot(key), from, to };
        // Retry: the slot may have just moved to `from`, and not every node knows that yet.
        eventually_blocking("the slot can be taken in", LIMIT, || {
            migration.set(to, "IMPORTING", from).is_ok()
                && migration.set(from, "MIGRATING", to).is_ok()
        });
        migration
    }

    /// Promotes the replica of the primary at `index`, with a coordinated `CLUSTER FAILOVER`.
    pub fn depose(&self, index: usize) {
        let replica = peer(index);
        self.servers[replica].run::<()>(&["CLUSTER", "FAILOVER"]);
        self.wait_for_primary(replica);
    }

    /// Like [`depose`](Self::depose), but the primary is not asked, and goes on taking writes.
    pub fn depose_by_force(&self, index: usize) {
        let replica = peer(index);
        self.servers[replica].run::<()>(&["CLUSTER", "FAILOVER", "FORCE"]);
        self.wait_for_primary(replica);
    }

    /// Disconnects the replicas of the primary at `index`. They reconnect at once if they can.
    pub fn cut_off_replicas(&self, index: usize) {
        self.servers[index].run::<()>(&["CLIENT", "KILL", "TYPE", "replica"]);
    }

    /// Kills the primary at `index`, and waits until its replica has taken over.
    pub fn kill_primary(&self, index: usize) {
        self.servers[index].kill();
        self.wait_for_primary(peer(index));
    }

    /// Restarts a killed primary, and waits until it is an in-sync replica of its successor.
    pub fn revive(&self, index: usize) {
        self.servers[index].restart(Data::Kept);
        self.wait_for_replica(index);
    }

    /// Waits until a former primary is an in-sync replica of its successor.
    pub fn wait_for_replica(&self, index: usize) {
        eventually_blocking("it is a replica in step", LIMIT, || {
            let info: String = self.servers[index].run(&["INFO", "replication"]);
            info.contains("role:slave") && info.contains("master_link_status:up")
        });
        eventually_blocking("no node takes it for dead", LIMIT, || {
            self.servers
                .iter()
                .all(|server| !server.run::<String>(&["CLUSTER", "NODES"]).contains("fail"))
        });
    }

    /// The index of the primary that serves `key` now.
    pub fn serving(&self, key: &str) -> usize {
        let serves = |server: &RedisServer| server.try_run::<()>(&["EXISTS", key]).is_ok();
        let mut found = None;
        eventually_blocking("a node serves the key", LIMIT, || {
            found = self.servers.iter().position(serves);
            found.is_some()
        });
        found.expect("the wait has ended")
    }

    /// The index of the current primary in the shard of the server at `index`.
    pub fn primary_of(&self, index: usize) -> usize {
        if self.is_primary(index) { index } else { peer(index) }
    }

    fn wait_for_primary(&self, index: usize) {
        eventually_blocking("the replica has taken over", LIMIT, || self.is_primary(index));
    }

    pub fn is_primary(&self, index: usize) -> bool {
        self.servers[index].run::<String>(&["INFO", "replication"]).contains("role:master")
    }
}

impl Migration<'_> {
    /// Moves the keys that are currently in the slot.
    pub fn move_keys(&self) {
        let (from, to) = (&self.cluster.servers[self.from], &self.cluster.servers[self.to]);
        loop {
            let slot = self.slot.to_string();
            let keys: Vec<String> = from.run(&["CLUSTER", "GETKEYSINSLOT", &slot, "10"]);
            if keys.is_empty() {
                return;
            }
            let port = to.port().to_string();
            let mut words = vec!["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "REPLACE", "KEYS"];
            words.extend(keys.iter().map(String::as_str));
            from.run::<()>(&words);
        }
    }

    /// Moves the remaining keys, then assigns the slot to its new primary.
    pub fn finish(self) {
        eventually_blocking("the slot has moved", LIMIT, || {
            self.move_keys();
            // Redis refuses this if a key was added in the meantime.
            self.set(self.to, "NODE", self.to).is_ok()
                && self.set(self.from, "NODE", self.to).is_ok()
        });
        for index in 0..self.cluster.servers.len() {
            if index != self.from && index != self.to {
                let _ = self.set(index, "NODE", self.to);
            }
        }
    }

    fn set(&self, at: usize, what: &str, node: usize) -> RedisResult<()> {
        let slot = self.slot.to_string();
        let words = ["CLUSTER", "SETSLOT", &slot, what, &self.cluster.ids[node]];
        self.cluster.servers[at].try_run(&words)
    }
}

/// The index of the other server in the shard of the server at `index`.
fn peer(index: usize) -> usize {
    (index + PRIMARIES) % (2 * PRIMARIES)
}

fn share(index: usize) -> Option<[u16; 2]> {
    let size = SLOTS / PRIMARIES as u16;
    let first = index as u16 * size;
    match index + 1 {
        PRIMARIES => Some([first, SLOTS - 1]),
        1..PRIMARIES => Some([first, first + size - 1]),
        _ => None,
    }
}

/// Assigns `slots` to `server`. Lists every slot, because Redis 6.2 has no `ADDSLOTSRANGE`.
fn give_slots(server: &RedisServer, slots: RangeInclusive<u16>) {
    let slots: Vec<_> = slots.map(|slot| slot.to_string()).collect();
    let mut words = vec!["CLUSTER", "ADDSLOTS"];
    words.extend(slots.iter().map(String::as_str));
    server.run::<()>(&words);
}

const PRIMARIES: usize = 3;
const SLOTS: u16 = 16_384;
const LIMIT: Duration = Duration::from_secs(30);

const NODE_ARGUMENTS: &[&str] = &[
    "--cluster-enabled",
    "yes",
    "--cluster-node-timeout",
    "1000",
    // Keep replicas eligible, however long an election takes on a busy machine.
    "--cluster-replica-validity-factor",
    "0",
    // Keep serving the other slots while a slot has no primary.
    "--cluster-require-full-coverage",
    "no",
    "--repl-diskless-sync-delay",
    "0",
];
