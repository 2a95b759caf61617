//! The servers of a store, behind proxies that add latency.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use distlock::LockClient;
use socket2::SockAddr;
use testkit::{MariadbServer, PostgresServer, RedisServer, StoreServer, ZookeeperServer};
use testkit::{free_port, mysql_query, postgres_query};

use super::locks::{CREATE_RECORDS, CREATE_TABLE};
use crate::distance;

/// A running store with the tables of all locks. It stops on drop.
pub(super) struct Server {
    /// The URL that leads through the proxies.
    pub(super) url: String,
    pub(super) proxies: Vec<SocketAddr>,
    running: StoreServer,
}

impl Server {
    pub(super) async fn start(name: &str) -> Self {
        let running = start_server(name);
        let proxies = match &running {
            StoreServer::Postgres(_, proxy) => vec![*proxy],
            _ => running.addresses().into_iter().map(|it| proxy_to(it.into())).collect(),
        };
        let mut url = running.url_by(&proxies);
        match running {
            StoreServer::Postgres(..) => {
                postgres_query(&url, CREATE_TABLE);
                postgres_query(&url, CREATE_RECORDS);
            }
            StoreServer::Mysql(..) => drop(mysql_query(&url, CREATE_TABLE)),
            // As in production. With a single IP address, distlock would not use its relay.
            StoreServer::Zookeeper(_) => url = url.replace("127.0.0.1", "localhost"),
            _ => {}
        }
        let client = LockClient::builder().url(&url).build().expect("default settings work");
        client.migrate().await.expect("a new database takes the tables");
        Self { url, proxies, running }
    }

    /// How long each lock runs before it is measured. Java has to compile ZooKeeper's code first.
    pub(super) fn warm_up_time(&self) -> Duration {
        match self.running {
            StoreServer::Zookeeper(_) => Duration::from_secs(5),
            _ => Duration::from_millis(300),
        }
    }
}

/// Starts the servers of the tests, except where their settings would distort the comparison.
fn start_server(name: &str) -> StoreServer {
    match name {
        "redis-no-notifications" => {
            let server = RedisServer::durable();
            server.run::<()>(&["ACL", "SETUSER", "default", "resetchannels"]);
            StoreServer::Redis(server)
        }
        // The pooler has only a Unix socket, so the proxy's address stands for that of the store.
        "postgres" | "pgbouncer" => {
            let server = PostgresServer::start();
            let socket = if name == "pgbouncer" {
                server.url_through_pooler("postgres", PGBOUNCER_DEFAULT_SESSIONS);
                ".s.PGSQL.6432"
            } else {
                ".s.PGSQL.5432"
            };
            let socket = SockAddr::unix(server.folder().join(socket)).expect("a short path");
            StoreServer::Postgres(server, proxy_to(socket))
        }
        "mysql" => {
            let (port, defaults) =
                (free_port(), ["--skip-general-log", "--innodb-log-file-size=96M"]);
            let server = MariadbServer::start_with(Some(port), &defaults);
            StoreServer::Mysql(server, (Ipv4Addr::LOCALHOST, port).into())
        }
        "zookeeper" => {
            let defaults = ["-Dznode.container.checkIntervalMs=60000"];
            StoreServer::Zookeeper(ZookeeperServer::start_with("", &defaults))
        }
        _ => StoreServer::start(name).expect("it is one of the names"),
    }
}

fn proxy_to(server: SockAddr) -> SocketAddr {
    distance::proxy(Duration::from_millis(1), server)
}

const PGBOUNCER_DEFAULT_SESSIONS: usize = 20;
