//! Servers in one of their topologies, with the services in Java and Rust that share them.

use std::time::Duration;

use distlock::settings::LockClientBuilder;
use testkit::{Cluster, RedisServer, SentinelOptions, SentinelSetup, patient};

use super::program::{self, Program};

/// How long a lock of Redisson's lasts without a renewal.
pub(crate) const WATCHDOG: Duration = Duration::from_secs(6);

pub(crate) enum Fleet {
    Server(RedisServer),
    /// Both Redisson and distlock wait for a replica here.
    Sentinels(SentinelSetup),
    Cluster(Cluster),
    /// Both libraries are told to do without sharded channels.
    Unsharded(Cluster),
}

impl Fleet {
    pub(crate) fn server() -> Self {
        Self::Server(RedisServer::start())
    }

    pub(crate) fn sentinels() -> Self {
        // Long enough that the load of starting Java does not make the master seem down.
        let down_after = Duration::from_secs(30);
        Self::Sentinels(SentinelSetup::with(SentinelOptions { down_after, ..Default::default() }))
    }

    pub(crate) fn cluster() -> Self {
        Self::Cluster(Cluster::start())
    }

    pub(crate) fn unsharded() -> Self {
        Self::Unsharded(Cluster::start())
    }

    pub(crate) fn url(&self) -> String {
        match self {
            Self::Server(server) => server.url(),
            Self::Sentinels(setup) => setup.url(),
            Self::Cluster(cluster) | Self::Unsharded(cluster) => cluster.url(),
        }
    }

    /// Starts a service with Redisson, whose locks last for `watchdog` without a renewal.
    pub(crate) fn java(&self, watchdog: Duration) -> Program {
        let channels = if matches!(self, Self::Unsharded(_)) { "OFF" } else { "AUTO" };
        let mut java = program::java("DISTLOCK_PEERS_REDISSON");
        java.args([&self.url(), &watchdog.as_millis().to_string(), channels]);
        Program::start(java)
    }

    pub(crate) fn rust(&self) -> LockClientBuilder {
        let builder = patient(format!("redisson+{}", self.url()));
        match self {
            Self::Server(_) | Self::Cluster(_) => builder,
            Self::Sentinels(_) => builder.min_replicas(1),
            Self::Unsharded(_) => builder.without_sharded_channels(),
        }
    }

    /// Applies `INCR` or `DECR` to the count of bodies inside the lock, and returns the new count.
    pub(crate) async fn count_inside(&self, command: &str) -> i64 {
        let words = [command, "inside"];
        match self {
            Self::Server(server) => {
                let mut connection = server.connection().await;
                redis::cmd(command).arg("inside").query_async(&mut connection).await.unwrap()
            }
            Self::Sentinels(setup) => setup.run_at(&setup.servers()[0], &words),
            Self::Cluster(cluster) | Self::Unsharded(cluster) => cluster.run(&words),
        }
    }
}
