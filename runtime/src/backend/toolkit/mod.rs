//! What stores share, and what the client needs to construct them.
//!
//! [`url`] parses their URLs and hides secrets, `per_runtime` keeps a channel for each runtime,
//! [`authentication`] gives credentials and backs off after a refusal, `lookup` finds addresses,
//! `batch` combines concurrent requests, and [`reporter`] carries events to the client.

#[cfg(all(feature = "postgres", feature = "rustls"))]
mod any_host;
pub(crate) mod authentication;
#[cfg(any(feature = "postgres", feature = "redis"))]
pub(super) mod batch;
#[cfg(any(feature = "etcd", feature = "mysql", feature = "postgres"))]
pub(super) mod bytes;
pub(crate) mod credentials;
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(super) mod echo;
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(super) mod free_rows;
#[cfg(any(feature = "etcd", feature = "redis", feature = "zookeeper"))]
pub(super) mod keepalive;
#[cfg(any(
    feature = "etcd",
    feature = "mysql",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
))]
pub(super) mod lookup;
#[cfg(feature = "rustls")]
pub(super) mod pem;
#[cfg(any(feature = "etcd", feature = "mysql", feature = "postgres", feature = "redis"))]
pub(super) mod per_runtime;
pub(super) mod race;
pub(super) mod reporter;
#[cfg(feature = "rustls")]
pub(crate) mod root_file;
#[cfg(any(feature = "etcd", feature = "zookeeper"))]
pub(crate) mod servers;
pub(crate) mod settings;
#[cfg(feature = "__simulator")]
mod simulated;
pub(crate) mod start;
#[cfg(feature = "rustls")]
pub(crate) mod tls;
pub(crate) mod tls_parameters;
pub(crate) mod url;
