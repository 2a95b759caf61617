//! Starts the servers of a store by name, for programs that can run on any store.

use std::net::SocketAddr;

use tempfile::TempDir;

use super::port::free_port;
use super::redis_server::{Data, RedisServer};
use super::storage;

#[cfg(feature = "etcd")]
use super::etcd_server::Etcd;
#[cfg(feature = "mysql")]
use super::mariadb::MariadbServer;
#[cfg(feature = "postgres")]
use super::postgres_server::PostgresServer;
#[cfg(feature = "zookeeper")]
use super::zookeeper_server::ZookeeperServer;

/// A running store, which stops on drop.
#[derive(Debug)]
pub(crate) enum StoreServer {
    Redis(RedisServer),
    Quorum(Box<[RedisServer; 3]>),
    #[cfg(feature = "postgres")]
    Postgres(PostgresServer, SocketAddr),
    #[cfg(feature = "mysql")]
    Mysql(MariadbServer, SocketAddr),
    #[cfg(feature = "etcd")]
    Etcd(Etcd),
    #[cfg(feature = "zookeeper")]
    Zookeeper(ZookeeperServer),
    File(TempDir),
}

impl StoreServer {
    /// The stores that separate processes can share, named as in `tests/run --store`.
    pub(crate) const NAMES: [&str; 7] =
        ["redis", "quorum", "postgres", "mysql", "etcd", "zookeeper", "file"];

    /// Whether this build supports the store. Some stores need the cargo feature of their name.
    pub(crate) fn is_built(name: &str) -> bool {
        match name {
            "postgres" => cfg!(feature = "postgres"),
            "mysql" => cfg!(feature = "mysql"),
            "etcd" => cfg!(feature = "etcd"),
            "zookeeper" => cfg!(feature = "zookeeper"),
            _ => true,
        }
    }

    /// Starts a store. `None` if there is none of this name, or not in [this build](Self::is_built).
    pub(crate) fn start(name: &str) -> Option<Self> {
        Some(match name {
            "redis" => Self::Redis(RedisServer::start()),
            // A node that forgets its locks at a restart lets a second holder in.
            "quorum" => Self::Quorum(Box::new([(); 3].map(|()| RedisServer::durable()))),
            #[cfg(feature = "postgres")]
            "postgres" => {
                let port = free_port();
                let settings = ["listen_addresses=127.0.0.1", &format!("port={port}")];
                Self::Postgres(PostgresServer::start_with(&settings, &[]), local(port))
            }
            #[cfg(feature = "mysql")]
            "mysql" => {
                let port = free_port();
                Self::Mysql(MariadbServer::start_on(Some(port)), local(port))
            }
            #[cfg(feature = "etcd")]
            "etcd" => Self::Etcd(finish(|| Etcd::start(&[]))),
            #[cfg(feature = "zookeeper")]
            "zookeeper" => Self::Zookeeper(ZookeeperServer::start()),
            "file" => Self::File(TempDir::new_in(storage::parent()).expect("a folder")),
            _ => return None,
        })
    }

    /// The addresses of the store's servers; empty for the file store.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        match self {
            Self::Redis(server) => vec![server.address()],
            Self::Quorum(servers) => servers.iter().map(RedisServer::address).collect(),
            #[cfg(feature = "postgres")]
            Self::Postgres(_, address) => vec![*address],
            #[cfg(feature = "mysql")]
            Self::Mysql(_, address) => vec![*address],
            #[cfg(feature = "etcd")]
            Self::Etcd(server) => vec![server.address(0)],
            #[cfg(feature = "zookeeper")]
            Self::Zookeeper(server) => vec![server.address().parse().expect("an address")],
            Self::File(_) => Vec::new(),
        }
    }

    /// The URL for a client that reaches the servers at these addresses.
    pub(crate) fn url_by(&self, addresses: &[SocketAddr]) -> String {
        let hosts = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        match self {
            Self::Redis(_) => format!("redis://{hosts}"),
            Self::Quorum(_) => format!("redlock://{hosts}"),
            #[cfg(feature = "postgres")]
            Self::Postgres(..) => format!("postgres://postgres@{hosts}/postgres"),
            // The database `mysql` exists on every new server, and holds no locks yet.
            #[cfg(feature = "mysql")]
            Self::Mysql(..) => format!("mysql://root@{hosts}/mysql"),
            #[cfg(feature = "etcd")]
            Self::Etcd(_) => format!("etcd://{hosts}"),
            #[cfg(feature = "zookeeper")]
            Self::Zookeeper(_) => format!("zookeeper://{hosts}/locks"),
            Self::File(folder) => format!("file://{}", folder.path().display()),
        }
    }

    /// Restarts the servers with the data that they have persisted. The single Redis persists
    /// nothing.
    pub(crate) fn restart(&self) {
        match self {
            Self::Redis(server) => server.restart(Data::Kept),
            Self::Quorum(servers) => servers.iter().for_each(|it| it.restart(Data::Kept)),
            #[cfg(feature = "postgres")]
            Self::Postgres(server, _) => server.restart(),
            #[cfg(feature = "mysql")]
            Self::Mysql(server, _) => server.restart(),
            #[cfg(feature = "etcd")]
            Self::Etcd(server) => finish(|| server.restart(0)),
            #[cfg(feature = "zookeeper")]
            Self::Zookeeper(server) => server.restart(),
            Self::File(_) => {}
        }
    }
}

#[cfg(any(feature = "mysql", feature = "postgres"))]
fn local(port: u16) -> SocketAddr {
    (std::net::Ipv4Addr::LOCALHOST, port).into()
}

/// Runs a future to its end, on a thread of its own, since the caller may be on a runtime.
#[cfg(feature = "etcd")]
fn finish<F: Future<Output: Send>>(make: impl FnOnce() -> F + Send) -> F::Output {
    std::thread::scope(|scope| {
        let running = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(make())
        });
        running.join().expect("its words are above")
    })
}
