//! Redis in each topology and format. Its maintenance is a script flush, and a moving slot.

use async_trait::async_trait;
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use testkit::{Cluster, CompatibleServer, Proxy, RedisServer, SentinelOptions, SentinelSetup};

use super::calls::Kind;
use super::connections::{Closable, Connection};
use super::moving_slot::move_slot;
use super::round::Round;
use super::store::Store;
use super::sweep::Sweep;
use crate::common::ms;

sweep! { one_server: Redis::one_server(), [first_calls, closed_connections, maintenance] }
sweep! { no_script_load: Redis::no_script_load(), [first_calls, closed_connections, maintenance] }
sweep! { sentinel: Redis::sentinel(), [first_calls, closed_connections, maintenance] }
sweep! { cluster: Redis::cluster(), [first_calls, closed_connections, maintenance] }
sweep! { quorum: Redis::quorum(), [first_calls, closed_connections, maintenance] }
sweep! { redisson: Redis::one_server().redisson(), [first_calls, closed_connections, maintenance] }
sweep! { redisson_cluster: Redis::cluster().redisson(), [first_calls, closed_connections, maintenance] }
sweep! { twemproxy: Redis::twemproxy(), [first_calls, closed_connections, maintenance] }

pub(super) struct Redis {
    url: String,
    kinds: &'static [Kind],
    topology: Topology,
}

enum Topology {
    /// One server, or the nodes of a quorum.
    Independent(Vec<RedisServer>),
    Sentinel(SentinelSetup),
    Cluster(Cluster),
    /// twemproxy has no command that closes a connection, so a proxy in front of it does that.
    Twemproxy(Box<CompatibleServer>, Proxy),
}

impl Redis {
    pub(super) fn one_server() -> Self {
        let server = RedisServer::start();
        Self { url: server.url(), kinds: Kind::ALL, topology: Topology::Independent(vec![server]) }
    }

    /// One server, as a user who may run scripts, but not load them.
    pub(super) fn no_script_load() -> Self {
        let redis = Self::one_server();
        let server = &redis.servers()[0];
        server.run::<()>(&[
            "ACL", "SETUSER", "locks", "on", ">sesame", "~*", "&*", "+@all", "-script",
        ]);
        Self { url: format!("redis://locks:sesame@{}", server.address()), ..redis }
    }

    fn sentinel() -> Self {
        // Sentinel's default. With the kit's, a stall of the machine would start a failover.
        let down_after = ms(30_000);
        let setup = SentinelSetup::with(SentinelOptions { down_after, ..Default::default() });
        Self { url: setup.url(), kinds: Kind::ALL, topology: Topology::Sentinel(setup) }
    }

    pub(super) fn cluster() -> Self {
        let cluster = Cluster::start();
        Self { url: cluster.url(), kinds: Kind::ALL, topology: Topology::Cluster(cluster) }
    }

    fn quorum() -> Self {
        let nodes: Vec<_> = (0..3).map(|_| RedisServer::durable()).collect();
        let hosts: Vec<_> = nodes.iter().map(|node| node.address().to_string()).collect();
        let url = format!("redlock://{}", hosts.join(","));
        Self { url, kinds: Kind::EXCLUSIVE, topology: Topology::Independent(nodes) }
    }

    fn twemproxy() -> Self {
        let twemproxy = Box::new(CompatibleServer::twemproxy());
        let front = Proxy::blind(twemproxy.address());
        Self { url: front.url(), kinds: Kind::ALL, topology: Topology::Twemproxy(twemproxy, front) }
    }

    /// The same servers, with locks in Redisson's format.
    fn redisson(self) -> Self {
        Self { url: format!("redisson+{}", self.url), kinds: Kind::EXCLUSIVE, ..self }
    }

    async fn maintain(&self, sweep: &Sweep<'_>) {
        sweep.across("SCRIPT FLUSH", async |round| self.script_flush(round).await).await;
        if let Topology::Cluster(cluster) = &self.topology {
            sweep.across("a moving slot", async |round| move_slot(cluster, round).await).await;
        }
    }

    pub(super) async fn script_flush(&self, round: &Round<'_>) {
        assert_ne!(self.flush_scripts().await, 0, "the servers had no scripts");
        round.calls().await;
    }

    /// Removes all scripts, and returns how many there were.
    async fn flush_scripts(&self) -> usize {
        let mut flushed = 0;
        for server in self.servers() {
            // A transaction, since a busy client immediately sends its scripts again.
            let mut flush = redis::pipe();
            flush.atomic().cmd("INFO").arg("memory").cmd("SCRIPT").arg("FLUSH").ignore();
            flush.cmd("INFO").arg("memory");
            let (before, after): (String, String) =
                flush.query_async(&mut server.connection().await).await.unwrap();
            assert_eq!(cached_scripts(&after), 0);
            flushed += cached_scripts(&before);
        }
        flushed
    }

    /// The servers that store locks.
    fn servers(&self) -> &[RedisServer] {
        match &self.topology {
            Topology::Independent(servers) => servers,
            Topology::Sentinel(setup) => setup.servers(),
            Topology::Cluster(cluster) => cluster.primaries(),
            Topology::Twemproxy(twemproxy, _) => twemproxy.shards(),
        }
    }

    fn servers_and_sentinels(&self) -> impl Iterator<Item = &RedisServer> {
        let sentinels = match &self.topology {
            Topology::Sentinel(setup) => setup.sentinels(),
            _ => &[],
        };
        self.servers().iter().chain(sentinels)
    }
}

#[async_trait(?Send)]
impl Store for Redis {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(&self.url)
    }

    fn kinds(&self) -> &'static [Kind] {
        self.kinds
    }

    async fn entries(&self) -> Vec<String> {
        let keys = self.servers().iter().flat_map(|it| it.run::<Vec<String>>(&["KEYS", "*"]));
        // Redisson's format has a counter of fencing tokens for each key, which must outlast the lock.
        keys.filter(|key| !key.starts_with("redisson_lock_token:")).collect()
    }

    async fn forget_clients(&self) {
        self.flush_scripts().await;
    }
}

impl Closable for Redis {
    fn ports(&self) -> Vec<u16> {
        match &self.topology {
            Topology::Twemproxy(_, front) => vec![front.address().port()],
            _ => self.servers_and_sentinels().map(RedisServer::port).collect(),
        }
    }

    fn close(&self, connections: &[Connection]) {
        if let Topology::Twemproxy(_, front) = &self.topology {
            return front.cut();
        }
        for server in self.servers_and_sentinels() {
            // One by one, to spare the new connections with which the client replaces the first ones.
            for connection in connections.iter().filter(|it| it.server_port == server.port()) {
                let client = format!("127.0.0.1:{}", connection.client_port);
                server.run::<usize>(&["CLIENT", "KILL", "ADDR", &client]);
            }
        }
    }
}

/// The number of scripts in a reply to `INFO memory`.
fn cached_scripts(info: &str) -> usize {
    let count = info.lines().find_map(|line| line.strip_prefix("number_of_cached_scripts:"));
    count.unwrap().parse().unwrap()
}
