//! The shared test kit: real servers, fault injection between client and server, and access to the
//! store that bypasses the library.
//!
//! A test binary includes it with `#[path = "../support/mod.rs"] mod support;`. `main.rs` in this
//! folder is a separate binary that tests the kit itself.

// Every test binary includes the whole kit but uses only part of it.
#![allow(dead_code, unused_imports, unused_macros)]

mod at_exit;
mod cluster;
mod commands;
#[cfg(feature = "etcd")]
mod etcd_server;
mod eventually;
mod folder;
#[cfg(feature = "mysql")]
mod mariadb;
mod port;
#[cfg(feature = "postgres")]
mod postgres_server;
mod process;
mod proxy;
mod redis_server;
mod resp;
pub(crate) mod scripts;
mod sentinel;
mod server_clock;
pub(crate) mod storage;
mod store_server;
mod stores;
mod version;
mod witness;
#[cfg(feature = "zookeeper")]
#[path = "../../runtime/src/backend/contract/zookeeper_server.rs"]
mod zookeeper_server;

pub(crate) use cluster::{Cluster, Migration, Plan};
pub(crate) use commands::{CommandLog, Mark};
#[cfg(feature = "etcd")]
pub(crate) use etcd_server::{Etcd, coded};
pub(crate) use eventually::{eventually, unique_key};
pub(crate) use folder::server_folder;
#[cfg(feature = "mysql")]
pub(crate) use mariadb::MariadbServer;
pub(crate) use port::free_port;
#[cfg(feature = "postgres")]
pub(crate) use postgres_server::{PostgresServer, query as postgres_query};
pub(crate) use process::{Orders, Process};
pub(crate) use proxy::{Gate, Proxy};
pub(crate) use redis_server::{Data, RedisServer};
pub(crate) use sentinel::{SentinelOptions, SentinelSetup};
pub(crate) use server_clock::ServerClock;
pub(crate) use store_server::StoreServer;
#[cfg(feature = "mysql")]
pub(crate) use stores::mysql_url;
pub(crate) use stores::{
    OtherStore, Store, on_every_store, on_every_store_without_a_runtime, on_stores_with, owner_at,
    run, test_on,
};
pub(crate) use version::acquire_command;
pub(crate) use witness::{BodyReporter, Reporter, Testimony, Witness};
#[cfg(feature = "zookeeper")]
pub(crate) use zookeeper_server::ZookeeperServer;
