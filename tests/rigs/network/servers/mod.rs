//! Starts each store on hosts of its own, at the store's default ports.
//!
//! The kit's servers do not fit, since they listen on the machine's loopback. The check is not on
//! the hosts' network, so it asks a server through a Unix socket, or by a command on its host.

pub(crate) use self::cluster::Cluster;
pub(crate) use self::etcd::Etcd;
pub(crate) use self::mariadb::Mariadb;
pub(crate) use self::redis::{Quorum, Redis};
pub(crate) use self::sentinel::Sentinel;
pub(crate) use self::zookeeper::Zookeeper;
use crate::hosts::{Host, Network};

mod cluster;
mod etcd;
mod mariadb;
mod redis;
mod sentinel;
mod zookeeper;

/// What a scenario needs in order to run on several stores.
pub(crate) trait Store {
    /// Starts the servers, and waits until they would grant a lock.
    fn start(network: &Network) -> Self;

    fn url(&self) -> String;

    /// The host whose loss matters most: the leader, or the first primary of the workers' keys.
    fn primary(&self) -> &Host;
}

/// A Redis whose primary can be replaced by a replica.
pub(crate) trait Replicated: Store {
    /// The replicas of the first primary.
    fn replicas(&self) -> &[Redis];

    /// The replica that has taken over, if there was a failover.
    fn promoted(&self) -> Option<&Redis>;
}

/// The addresses of `hosts`, as a URL lists them.
fn addresses<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> String {
    hosts.into_iter().map(|host| host.address.to_string()).collect::<Vec<_>>().join(",")
}
