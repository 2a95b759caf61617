//! The stores, one in each folder, and the [`interface`] that they implement.

#[cfg(all(feature = "postgres", feature = "rustls"))]
mod any_host;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod batch;
#[cfg(any(feature = "etcd", feature = "mysql", feature = "postgres"))]
mod bytes;
#[cfg(feature = "rustls")]
pub(crate) mod certificates;
#[cfg(test)]
pub(crate) mod contract;
pub(crate) mod credentials;
#[cfg(feature = "etcd")]
pub(crate) mod etcd;
#[cfg(all(feature = "file", target_os = "linux"))]
pub(crate) mod file;
mod interface;
#[cfg(any(
    feature = "etcd",
    feature = "mysql",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
))]
mod lookup;
pub(crate) mod memory;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
#[cfg(any(feature = "etcd", feature = "mysql", feature = "postgres", feature = "redis"))]
mod per_runtime;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
pub(crate) mod quorum;
mod race;
#[cfg(feature = "redis")]
pub(crate) mod redis;
mod reporter;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) mod servers;
#[allow(dead_code, reason = "for the stores that have accounts")]
pub(crate) mod sign_in;
#[cfg(feature = "rustls")]
pub(crate) mod tls;
pub(crate) mod url;
#[cfg(feature = "zookeeper")]
pub(crate) mod zookeeper;

pub(crate) use self::interface::*;
