//! The store that everybody in the drill uses.

use std::net::SocketAddr;
use std::time::Duration;

use distlock::{LockClient, LockErrorKind};
use testkit::{Proxy, StoreServer};

use crate::crew::Result;
use crate::failovers::{Clustered, UnderSentinel};
use crate::fault::{Fault, Kind};
use crate::plan::{LEASE, SHORTER_LEASE};
use crate::redis::Redis;
use crate::replicated::Replicated;

#[derive(Debug)]
pub(crate) enum Store {
    /// Redis has the most faults, because the drill knows its commands.
    Redis(Redis),
    Sentinel(UnderSentinel, &'static Profile),
    Cluster(Clustered),
    Replicated(Box<Replicated>, &'static Profile),
    Other(StoreServer, &'static Profile),
}

/// The settings that differ between stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Profile {
    pub(crate) name: &'static str,
    /// The faults that the store supports.
    pub(crate) kinds: &'static [Kind],
    /// Whether the store supports shared and limited locks.
    pub(crate) has_groups: bool,
    pub(crate) has_jobs: bool,
    /// The leases that callers ask for. Most use the first.
    pub(crate) leases: [Duration; 2],
    /// How many replicas the callers wait for.
    pub(crate) min_replicas: u32,
    /// Whether the callers have the option `early_confirm`.
    pub(crate) confirms_early: bool,
    /// The suffix of the URL.
    url_end: &'static str,
}

impl Profile {
    pub(crate) const ALL: [Self; 14] = [
        Self::REDIS,
        Self { name: "redis-early", confirms_early: true, ..Self::REDIS },
        Self { name: "sentinel", kinds: OF_SENTINEL, min_replicas: 2, ..Self::REDIS },
        // That option has no effect with `min_replicas`.
        Self { name: "sentinel-early", kinds: OF_SENTINEL, confirms_early: true, ..Self::REDIS },
        Self {
            name: "cluster",
            kinds: OF_CLUSTER,
            has_groups: true,
            min_replicas: 1,
            ..Self::USUAL
        },
        Self { name: "quorum", ..Self::USUAL },
        Self { name: "postgres", has_groups: true, ..Self::USUAL },
        Self { name: "mysql", ..Self::USUAL },
        // This is etcd's shortest lease.
        Self { name: "etcd", leases: [Duration::from_secs(2); 2], ..Self::USUAL },
        // The session timeout replaces the lease.
        Self { name: "zookeeper", has_jobs: false, url_end: "?session=2s", ..Self::USUAL },
        Self { name: "file", has_jobs: false, kinds: &[Kind::Kill, Kind::Freeze], ..Self::USUAL },
        Self { name: "etcd-cluster", leases: [Duration::from_secs(2); 2], ..Self::REPLICATED },
        Self {
            name: "zookeeper-ensemble",
            has_jobs: false,
            url_end: "?session=2s",
            ..Self::REPLICATED
        },
        Self { name: "postgres-standby", has_groups: true, ..Self::REPLICATED },
    ];

    const REDIS: Self =
        Self { name: "redis", kinds: Kind::OF_REDIS, has_groups: true, ..Self::USUAL };

    const REPLICATED: Self = Self { kinds: OF_REPLICAS, ..Self::USUAL };

    const USUAL: Self = Self {
        name: "",
        kinds: OF_SERVERS,
        has_groups: false,
        has_jobs: true,
        leases: [LEASE, SHORTER_LEASE],
        min_replicas: 0,
        confirms_early: false,
        url_end: "",
    };

    /// Maps `index` to a key number. On a store with exclusive locks only, it picks a key whose
    /// callers are all exclusive: see [`Room::of_callers`](crate::room::Room::of_callers).
    pub(crate) fn key(&self, index: u32) -> u32 {
        if self.has_groups { index } else { 4 * index }
    }
}

impl Store {
    pub(crate) fn start(profile: &'static Profile) -> Result<Self> {
        match profile.name {
            "redis" | "redis-early" => return Ok(Self::Redis(Redis::start())),
            "sentinel" | "sentinel-early" => {
                return Ok(Self::Sentinel(UnderSentinel::start(), profile));
            }
            "cluster" => return Ok(Self::Cluster(Clustered::start())),
            _ => {}
        }
        let store = if let Some(servers) = Replicated::start(profile.name)? {
            Self::Replicated(Box::new(servers), profile)
        } else {
            let server = StoreServer::start(profile.name);
            Self::Other(
                server.ok_or_else(|| format!("this build has no {}", profile.name))?,
                profile,
            )
        };
        store.ask(async |client| Ok(client.migrate().await?))?;
        Ok(store)
    }

    /// Starts a fault-injecting proxy for each of the store's servers.
    pub(crate) fn proxies(&self) -> Vec<Proxy> {
        match self {
            Self::Redis(redis) => vec![Proxy::start(redis.server.address())],
            _ => self.addresses().into_iter().map(Proxy::blind).collect(),
        }
    }

    /// The URL for a process that reaches the servers at these addresses.
    pub(crate) fn url_by(&self, addresses: &[SocketAddr]) -> String {
        match self {
            Self::Redis(_) => format!("redis://app:drill@{}/", addresses[0]),
            Self::Sentinel(servers, _) => servers.setup.url(),
            Self::Cluster(servers) => servers.cluster.url(),
            Self::Replicated(servers, profile) => servers.url_by(addresses) + profile.url_end,
            Self::Other(server, profile) => server.url_by(addresses) + profile.url_end,
        }
    }

    /// Starts a fault. Returns true if it makes the store lose locks.
    pub(crate) fn begin(&self, fault: &Fault) -> Result<bool> {
        match self {
            Self::Redis(redis) => redis.begin(fault),
            Self::Sentinel(servers, profile) => {
                servers.begin(fault);
                Ok(profile.min_replicas == 0)
            }
            Self::Cluster(servers) => {
                servers.begin(fault);
                Ok(false)
            }
            Self::Replicated(servers, _) => servers.begin(fault).map(|()| false),
            Self::Other(server, _) => {
                assert_eq!(fault.kind, Kind::Restart, "the profile has no other one");
                server.restart();
                Ok(false)
            }
        }
    }

    /// Ends a fault.
    pub(crate) fn end(&self, fault: &Fault) -> Result<()> {
        match self {
            Self::Redis(redis) => redis.end(fault)?,
            Self::Sentinel(servers, _) => servers.end(),
            Self::Cluster(servers) => servers.end(fault),
            Self::Replicated(servers, _) => servers.end(fault)?,
            Self::Other(..) => {}
        }
        Ok(())
    }

    /// The keys left in the store that should be gone, as far as the store can list them.
    pub(crate) fn left_behind(&self) -> Result<Vec<String>> {
        if let Self::Redis(redis) = self {
            return redis.left_behind();
        }
        self.ask(async |client| {
            let (mut pages, mut keys) = (client.locks(""), Vec::new());
            loop {
                match pages.next().await {
                    Ok(Some(page)) => keys.extend(page.iter().map(|lock| lock.key().to_owned())),
                    Ok(None) => return Ok(keys),
                    // Not every store supports listing.
                    Err(error) if error.kind() == LockErrorKind::Config => return Ok(keys),
                    Err(error) => return Err(error.into()),
                }
            }
        })
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        match self {
            Self::Redis(redis) => vec![redis.server.address()],
            Self::Sentinel(..) | Self::Cluster(_) => Vec::new(),
            Self::Replicated(servers, _) => servers.addresses(),
            Self::Other(server, _) => server.addresses(),
        }
    }

    /// Queries the servers directly, bypassing the proxies.
    fn ask<T>(&self, question: impl AsyncFnOnce(LockClient) -> Result<T>) -> Result<T> {
        let url = self.url_by(&self.addresses());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let client = LockClient::builder().url(url).wait(PATIENCE).connect().await?;
            question(client).await
        })
    }
}

/// The faults that apply to any networked server and keep its locks intact.
const OF_SERVERS: &[Kind] = &[
    Kind::Kill,
    Kind::Freeze,
    Kind::Cut,
    Kind::Reset,
    Kind::Delay,
    Kind::Blackhole,
    Kind::Stall,
    Kind::Refuse,
    Kind::ForgetIdle,
    Kind::Restart,
];
/// The faults that a store of several servers survives. The other ones are tried on a single server.
const OF_REPLICAS: &[Kind] =
    &[Kind::Kill, Kind::Freeze, Kind::Blackhole, Kind::KillServer, Kind::Pause, Kind::CutOffServer];
const OF_SENTINEL: &[Kind] = &[Kind::Kill, Kind::Freeze, Kind::Failover, Kind::KillServer];
const OF_CLUSTER: &[Kind] = &[
    Kind::Kill,
    Kind::Freeze,
    Kind::Failover,
    Kind::ForcedFailover,
    Kind::KillServer,
    Kind::MoveSlot,
];
const PATIENCE: Duration = Duration::from_secs(30);
