//! The server setups that can fail over. To add one, implement `Topology` and list it in `main`.

use std::thread;
use std::time::Duration;

use distlock::{LockClient, LockClientBuilder};
use testkit::{Data, RedisServer, SentinelSetup};

/// Servers that the locks are on. All methods but `builder` may block for seconds.
pub(crate) trait Topology: Send + Sync {
    /// A client's settings, with the store set.
    fn builder(&self) -> LockClientBuilder;

    /// The keys to lock. If a failover affects only some keys, returns affected ones.
    fn keys(&self) -> Vec<String> {
        (0..3).map(|number| format!("failover:{number}")).collect()
    }

    /// The ways in which it can fail over, by the names that the table shows.
    fn ways(&self) -> &'static [&'static str];

    /// How many replicas of a master or primary may be promoted.
    fn replicas(&self) -> u32;

    /// The settings of a client that stays with the current master, as if cut off from its
    /// successor. Used by `lag`.
    fn stranded(&self) -> Option<LockClientBuilder> {
        None
    }

    /// Stops replication until the failover that follows. Used by `lag`.
    fn cut_off(&self) {}

    /// Begins a failover; whether it returns before or after its end does not matter.
    fn fail_over(&self, way: &str);

    /// Restarts the killed servers, and returns when the next failover can begin.
    fn heal(&self);
}

/// The baseline: one server that persists every write and is down for a second.
pub(crate) struct Single(RedisServer);

/// A master with two replicas, and three sentinels that declare it dead after 500 ms of silence.
pub(crate) struct Sentinel(SentinelSetup);

impl Single {
    pub(crate) fn start() -> Self {
        Self(RedisServer::durable())
    }
}

impl Topology for Single {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(self.0.url())
    }

    fn ways(&self) -> &'static [&'static str] {
        &["kill"]
    }

    fn replicas(&self) -> u32 {
        0
    }

    fn fail_over(&self, _way: &str) {
        self.0.kill();
        thread::sleep(Duration::from_secs(1));
        self.0.restart(Data::Kept);
    }

    fn heal(&self) {}
}

impl Sentinel {
    pub(crate) fn start() -> Self {
        Self(SentinelSetup::start())
    }
}

impl Topology for Sentinel {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(self.0.url())
    }

    fn ways(&self) -> &'static [&'static str] {
        &["kill", "lag", "order"]
    }

    fn replicas(&self) -> u32 {
        2
    }

    fn stranded(&self) -> Option<LockClientBuilder> {
        Some(LockClient::builder().url(self.0.wait_for_master(None).url()))
    }

    fn cut_off(&self) {
        let master = self.0.wait_for_master(None);
        let replicas = self.0.servers().iter().filter(|server| server.port() != master.port());
        replicas.for_each(RedisServer::pause);
        // Otherwise a frozen replica would receive the buffered writes when it resumes.
        self.0.run_at::<()>(master, &["CLIENT", "KILL", "TYPE", "replica"]);
    }

    fn fail_over(&self, way: &str) {
        let former = if way == "order" { self.0.order_failover() } else { self.0.kill_master() };
        if way == "lag" {
            self.0.servers().iter().filter(|server| server.runs()).for_each(RedisServer::resume);
        }
        self.0.wait_for_master(Some(former));
    }

    fn heal(&self) {
        self.0.heal();
    }
}
