//! A Redis process, and a quorum of independent ones.

use std::cell::RefCell;
use std::collections::HashMap;
use std::os::unix::net::UnixStream;
use std::rc::Rc;

use redis::{Connection, FromRedisValue, RedisError};

use super::{Store, addresses};
use crate::clock::{seconds, until};
use crate::hosts::{Host, Network};

/// A server or a sentinel.
pub(crate) struct Redis {
    pub(crate) host: Rc<Host>,
    socket: String,
    /// Stays open, so that the check can also ask a server that has reached `maxclients`.
    connection: RefCell<Connection>,
}

/// The fields of a line of `CLIENT LIST`.
pub(crate) type Client = HashMap<String, String>;

impl Redis {
    /// Starts a server, with further lines for its configuration.
    pub(super) fn server(host: Rc<Host>, settings: &str) -> Self {
        let settings = format!("save \"\"\nrepl-diskless-sync-delay 0\n{settings}");
        Self::launch(host, "redis", &settings, &[])
    }

    pub(super) fn launch(
        host: Rc<Host>,
        name: &'static str,
        settings: &str,
        flags: &[&str],
    ) -> Self {
        let socket = host.folder.join(format!("{name}.socket")).display().to_string();
        let settings = format!("protected-mode no\nunixsocket {socket}\n{settings}\n");
        let file = host.write(&format!("{name}.conf"), &settings);
        host.start(name, host.command("redis-server").arg(file).args(flags));
        until("Redis listens", || UnixStream::connect(&socket).is_ok());
        Self { host, connection: RefCell::new(connect(&socket)), socket }
    }

    /// Runs a command, whose words are separated by spaces.
    pub(crate) fn ask<T: FromRedisValue>(&self, command: &str) -> T {
        let words: Vec<_> = command.split(' ').collect();
        let query = || redis::Cmd::new().arg(&words).query(&mut *self.connection.borrow_mut());
        let mut reply = query();
        // A sentinel closes all connections of a server whose role it changes.
        if reply.as_ref().is_err_and(RedisError::is_connection_dropped) {
            self.connection.replace(connect(&self.socket));
            reply = query();
        }
        reply.unwrap_or_else(|error| panic!("{command} on {}: {error}", self.host.name))
    }

    /// The connections that this server has from `host`.
    pub(crate) fn clients(&self, host: &Host) -> Vec<Client> {
        let parse = |line: &str| {
            let fields = line.split(' ').filter_map(|field| field.split_once('='));
            fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let (list, from) = (self.ask::<String>("CLIENT LIST"), format!(" addr={}:", host.address));
        list.lines().filter(|line| line.contains(&from)).map(parse).collect()
    }

    /// Closes the connections from `host`, of which there must be some.
    pub(crate) fn disconnect(&self, host: &Host) {
        let clients = self.clients(host);
        assert!(!clients.is_empty(), "{} is not connected to {}", host.name, self.host.name);
        for client in &clients {
            self.close(client);
        }
    }

    pub(crate) fn close(&self, client: &Client) {
        self.ask::<()>(&format!("CLIENT KILL ID {}", client["id"]));
    }

    pub(super) fn is_primary(&self) -> bool {
        self.ask::<String>("INFO replication").contains("role:master")
    }

    /// How many replicas have acknowledged in the last few seconds. A healthy one does so every second.
    pub(crate) fn live_replicas(&self) -> usize {
        let info = self.ask::<String>("INFO replication");
        let lags = info.split([',', '\r']).filter_map(|field| field.strip_prefix("lag="));
        lags.filter(|lag| lag.parse::<u64>().unwrap() < 5).count()
    }

    /// Waits until `count` replicas have acknowledged a write.
    pub(crate) fn await_replicas(&self, count: usize) {
        until("the replicas are in sync", || {
            self.ask::<()>("SET {b}replicated 1");
            self.ask::<usize>(&format!("WAIT {count} 100")) == count
        });
    }
}

impl Store for Redis {
    fn start(network: &Network) -> Self {
        Self::server(network.host("redis"), "")
    }

    fn url(&self) -> String {
        format!("redis://{}", self.host.address)
    }

    fn primary(&self) -> &Host {
        &self.host
    }
}

pub(crate) struct Quorum([Redis; 3]);

impl Store for Quorum {
    fn start(network: &Network) -> Self {
        Self(network.hosts("redis").map(|host| Redis::server(host, "")))
    }

    fn url(&self) -> String {
        format!("redlock://{}", addresses(self.0.iter().map(|server| &*server.host)))
    }

    fn primary(&self) -> &Host {
        &self.0[0].host
    }
}

fn connect(socket: &str) -> Connection {
    let client = redis::Client::open(format!("unix://{socket}")).unwrap();
    let connection = client.get_connection().unwrap();
    connection.set_read_timeout(Some(seconds(60))).unwrap();
    connection
}
