//! Starts the servers of a store by name, for programs that can run on any store.

use std::net::SocketAddr;

use tempfile::TempDir;

use super::port::free_port;
use super::redis_server::{Data, RedisServer};
use super::storage;

use super::etcd_server::Etcd;
use super::mariadb::MariadbServer;
use super::postgres_server::PostgresServer;
use super::zookeeper_server::ZookeeperServer;

/// A running store, which stops on drop.
#[derive(Debug)]
pub enum StoreServer {
    Redis(RedisServer),
    Quorum(Box<[RedisServer; 3]>),
    Postgres(PostgresServer, SocketAddr),
    Mysql(MariadbServer, SocketAddr),
    Etcd(Etcd),
    Zookeeper(ZookeeperServer),
    File(TempDir),
}

impl StoreServer {
    /// The stores that separate processes can share, named as in `tests/run --store`.
    pub const NAMES: [&str; 7] =
        ["redis", "quorum", "postgres", "mysql", "etcd", "zookeeper", "file"];

    /// Starts a store. `None` if there is none of this name.
    pub fn start(name: &str) -> Option<Self> {
        Some(match name {
            "redis" => Self::Redis(RedisServer::start()),
            // A node that forgets its locks at a restart lets a second holder in.
            "quorum" => Self::Quorum(Box::new([(); 3].map(|()| RedisServer::durable()))),
            "postgres" => {
                let port = free_port();
                let settings = ["listen_addresses=127.0.0.1", &format!("port={port}")];
                Self::Postgres(PostgresServer::start_with(&settings, &[]), local(port))
            }
            "mysql" => {
                let port = free_port();
                Self::Mysql(MariadbServer::start_on(Some(port)), local(port))
            }
            "etcd" => Self::Etcd(finish(|| Etcd::start(&[]))),
            "zookeeper" => Self::Zookeeper(ZookeeperServer::start()),
            "file" => Self::File(TempDir::new_in(storage::parent()).expect("a folder")),
            _ => return None,
        })
    }

    /// The addresses of the store's servers; empty for the file store.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        match self {
            Self::Redis(server) => vec![server.address()],
            Self::Quorum(servers) => servers.iter().map(RedisServer::address).collect(),
            Self::Postgres(_, address) | Self::Mysql(_, address) => vec![*address],
            Self::Etcd(server) => vec![server.address(0)],
            Self::Zookeeper(server) => vec![server.address().parse().expect("an address")],
            Self::File(_) => Vec::new(),
        }
    }

    /// The URL for a client that reaches the servers at these addresses.
    pub fn url_by(&self, addresses: &[SocketAddr]) -> String {
        let hosts = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        match self {
            Self::Redis(_) => format!("redis://{hosts}"),
            Self::Quorum(_) => format!("redlock://{hosts}"),
            Self::Postgres(..) => format!("postgres://postgres@{hosts}/postgres"),
            // The database `mysql` exists on every new server, and holds no locks yet.
            Self::Mysql(..) => format!("mysql://root@{hosts}/mysql"),
            Self::Etcd(_) => format!("etcd://{hosts}"),
            Self::Zookeeper(_) => format!("zookeeper://{hosts}/locks"),
            Self::File(folder) => format!("file://{}", folder.path().display()),
        }
    }

    /// Restarts the servers with the data that they have persisted. The single Redis persists
    /// nothing.
    pub fn restart(&self) {
        match self {
            Self::Redis(server) => server.restart(Data::Kept),
            Self::Quorum(servers) => servers.iter().for_each(|it| it.restart(Data::Kept)),
            Self::Postgres(server, _) => server.restart(),
            Self::Mysql(server, _) => server.restart(),
            Self::Etcd(server) => finish(|| server.restart(0)),
            Self::Zookeeper(server) => server.restart(),
            Self::File(_) => {}
        }
    }
}

fn local(port: u16) -> SocketAddr {
    (std::net::Ipv4Addr::LOCALHOST, port).into()
}

/// Runs a future to its end, on a thread of its own, since the caller may be on a runtime.
pub(crate) fn finish<F: Future<Output: Send>>(make: impl FnOnce() -> F + Send) -> F::Output {
    std::thread::scope(|scope| {
        let running = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(make())
        });
        running.join().expect("its words are above")
    })
}
