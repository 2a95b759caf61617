//! A store as it is in production: across a network, and with a disk that takes its time.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use testkit::{MariadbServer, PostgresServer, Proxy, StoreServer, free_port};

pub(crate) struct DistantStore {
    proxies: Vec<Proxy>,
    server: StoreServer,
}

impl DistantStore {
    /// A commit of a SQL store takes `commit`. As on a disk, concurrent ones can share that time.
    pub(crate) fn start(name: &str, commit: Duration) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let server = match name {
            "postgres" => {
                let settings = [
                    "listen_addresses=127.0.0.1",
                    &format!("port={}", address.port()),
                    "fsync=on",
                    &format!("commit_delay={}", commit.as_micros()),
                    "commit_siblings=0",
                ];
                StoreServer::Postgres(PostgresServer::start_with(&settings, &[]), address)
            }
            "mysql" => {
                let options = [
                    "--skip-general-log",
                    "--log-bin=log",
                    "--binlog-commit-wait-count=1000",
                    &format!("--binlog-commit-wait-usec={}", commit.as_micros()),
                ];
                let server = MariadbServer::start_with(Some(address.port()), &options);
                StoreServer::Mysql(server, address)
            }
            _ => StoreServer::start(name).expect("a store of the kit"),
        };
        let proxies: Vec<_> = server.addresses().into_iter().map(Proxy::blind).collect();
        for proxy in &proxies {
            proxy.delay_requests(DELAY);
            proxy.delay_replies(DELAY);
        }
        Self { proxies, server }
    }

    pub(crate) fn url(&self) -> String {
        self.server.url_by(&self.proxies.iter().map(Proxy::address).collect::<Vec<_>>())
    }
}

/// The mean time of a `PING`.
pub(crate) fn round_trip() -> Duration {
    let store = DistantStore::start("redis", Duration::ZERO);
    let connection = redis::Client::open(store.url()).and_then(|it| it.get_connection());
    let (mut connection, start) = (connection.expect("the server runs"), Instant::now());
    (0..100).for_each(|_| redis::cmd("PING").exec(&mut connection).expect("the server runs"));
    start.elapsed() / 100
}

/// In each direction. The proxy's timer adds another millisecond.
const DELAY: Duration = Duration::from_millis(1);
