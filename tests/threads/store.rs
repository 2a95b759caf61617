//! The stores on which rounds are played.

use std::slice;

use distlock::settings::LockClientBuilder;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey};
use futures_util::future::join_all;
use testkit::{Cluster, RedisServer, SentinelOptions, SentinelSetup, StoreServer};

use crate::{ms, one_in, runtime};

pub(crate) struct Store {
    servers: Servers,
    /// Takes no locks, and only looks for those that are left behind.
    viewer: LockClient,
}

enum Servers {
    Memory(MemoryStore),
    Redis(Box<RedisServer>),
    Cluster(Cluster),
    Sentinel(Box<SentinelSetup>),
    Postgres(Box<StoreServer>),
}

impl Store {
    pub(crate) fn memory() -> Self {
        Self::on(Servers::Memory(MemoryStore::new()))
    }

    pub(crate) fn redis() -> Self {
        Self::on(Servers::Redis(RedisServer::start().into()))
    }

    pub(crate) fn cluster() -> Self {
        let cluster = Cluster::start();
        for node in cluster.primaries() {
            // A busy machine must not look like a failed node.
            node.run::<()>(&["CONFIG", "SET", "cluster-node-timeout", "60000"]);
        }
        Self::on(Servers::Cluster(cluster))
    }

    pub(crate) fn sentinel() -> Self {
        // A failover could really lose a lock.
        let options = SentinelOptions { down_after: ms(60_000), ..Default::default() };
        Self::on(Servers::Sentinel(SentinelSetup::with(options).into()))
    }

    pub(crate) fn postgres() -> Self {
        let store = Self::on(Servers::Postgres(StoreServer::start("postgres").unwrap().into()));
        runtime("migration", 1).block_on(store.viewer.migrate()).unwrap();
        store
    }

    fn on(servers: Servers) -> Self {
        for server in servers.redis_primaries() {
            for user in (0..CLIENTS).map(user) {
                server.run::<()>(&["ACL", "SETUSER", &user, "on", ">sesame", "~*", "&*", "+@all"]);
            }
        }
        Self { viewer: servers.builder("").build().unwrap(), servers }
    }

    /// A builder for a `LockClient` whose connections are never killed.
    pub(crate) fn builder(&self) -> LockClientBuilder {
        self.servers.builder("")
    }

    /// A builder for the `LockClient` with this number in its round. On Redis, each has a user of its own,
    /// so that a kill strikes a known `LockClient`.
    pub(crate) fn builder_of(&self, client: usize) -> LockClientBuilder {
        self.servers.builder(&format!("{}:sesame@", user(client)))
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        matches!(self.servers, Servers::Memory(_))
    }

    pub(crate) fn can_kill_connections(&self) -> bool {
        !self.servers.redis_primaries().is_empty()
    }

    /// Kills either the subscribed connections of `client` to one server, or its other connections.
    /// Returns how many there were.
    pub(crate) fn kill_connections(&self, client: usize) -> u64 {
        let server = fastrand::choice(self.servers.redis_primaries()).unwrap();
        let kind = if one_in(3) { "pubsub" } else { "normal" };
        server.run(&["CLIENT", "KILL", "USER", &user(client), "TYPE", kind])
    }

    /// Describes each of `keys` that has a holder, or that cannot be read.
    pub(crate) async fn held(&self, keys: Vec<String>) -> Vec<String> {
        let look = async |key: String| {
            let holder = self.viewer.holder(LockKey::verbatim(key.clone())).await;
            Some(format!("{key}: {:?}", holder.transpose()?))
        };
        join_all(keys.into_iter().map(look)).await.into_iter().flatten().collect()
    }
}

impl Servers {
    /// All times are long, so that no timer stands in for a lost wake-up or a lost release.
    fn builder(&self, redis_login: &str) -> LockClientBuilder {
        let at = |url: String| {
            LockClient::builder().url(&url).connect_timeout(ms(20_000)).response_timeout(ms(20_000))
        };
        let redis_at = |url: String| at(url.replacen("://", &format!("://{redis_login}"), 1));
        let builder = match self {
            Self::Memory(store) => LockClient::builder().memory_store(store.clone()),
            Self::Redis(server) => redis_at(server.url()),
            Self::Cluster(cluster) => redis_at(cluster.url()),
            Self::Sentinel(setup) => redis_at(setup.url()),
            Self::Postgres(server) => at(server.url_by(&server.addresses())),
        };
        builder
            .wait(ms(60_000))
            .lease(ms(60_000))
            .claim_lease(ms(10_000))
            .__poll_interval(ms(30_000))
    }

    fn redis_primaries(&self) -> &[RedisServer] {
        match self {
            Self::Memory(_) | Self::Postgres(_) => &[],
            Self::Redis(server) => slice::from_ref(server),
            Self::Cluster(cluster) => cluster.primaries(),
            Self::Sentinel(setup) => &setup.servers()[..1],
        }
    }
}

fn user(client: usize) -> String {
    format!("client{client}")
}

/// The most `LockClient`s that take locks in a round.
pub(crate) const CLIENTS: usize = 3;
