//! The test kit: real servers, faults between client and server, processes to freeze and kill, and
//! access to the stores that bypasses the library.

// Only tests call the kit, and most of its names say all there is to say.
#![allow(missing_docs)]

mod at_exit;
mod cargo;
mod cluster;
mod commands;
mod compatible_server;
pub mod damage;
mod eventually;
mod folder;
mod imitation;
#[cfg(feature = "logged")]
pub mod logged;
mod machine;
mod markdown;
mod port;
mod process;
mod proxy;
mod query;
mod redis_server;
mod replication;
mod resp;
pub mod scripts;
mod sentinel;
mod server_clock;
mod sharding_proxy;
pub mod storage;
mod version;
mod woken;

#[cfg(feature = "stores")]
mod deployment;
#[cfg(feature = "stores")]
mod etcd_server;
#[cfg(feature = "stores")]
pub mod http;
#[cfg(feature = "stores")]
mod mariadb;
#[cfg(feature = "stores")]
mod mock_mysql_proxy;
#[cfg(feature = "stores")]
mod mock_pooler;
#[cfg(feature = "stores")]
mod nginx;
#[cfg(feature = "stores")]
mod postgres_server;
#[cfg(feature = "stores")]
mod store_server;
#[cfg(feature = "stores")]
mod stores;
#[cfg(feature = "stores")]
mod without_drivers;
#[cfg(feature = "stores")]
mod witness;
#[cfg(feature = "stores")]
mod zookeeper_server;

pub use self::cargo::{built, example, repository};
pub use self::cluster::{Cluster, Migration, Plan};
pub use self::commands::{CommandLog, Mark};
pub use self::compatible_server::CompatibleServer;
pub use self::eventually::{eventually, eventually_blocking, unique_key};
pub use self::folder::server_folder;
pub use self::imitation::Imitation;
pub use self::machine::remove_variables;
pub use self::markdown::{code_block_with, code_blocks, section};
pub use self::port::{free_port, is_port_free};
pub use self::process::{Orders, Process, ran_in_own_process};
pub use self::proxy::{Gate, Proxy};
pub use self::redis_server::{Data, RedisServer};
pub use self::replication::wait_for_replication;
pub use self::sentinel::{SentinelOptions, SentinelSetup};
pub use self::server_clock::ServerClock;
pub use self::sharding_proxy::{Keyless, ShardingProxy};
pub use self::version::{acquire_command, acquire_of, is_redis_6, setting_against_writes};
pub use self::woken::woken_within;
#[cfg(feature = "stores")]
pub use self::{
    deployment::Deployment,
    etcd_server::{Entry, Etcd, coded},
    mariadb::{MariadbServer, Rows, run as mysql_query},
    mock_mysql_proxy::{MockMysqlProxy, MysqlProxyKind},
    mock_pooler::MockPooler,
    nginx::Nginx,
    postgres_server::{
        POOLED_SESSIONS, PostgresServer, query as postgres_query, try_query as try_postgres_query,
    },
    store_server::StoreServer,
    stores::{OtherStore, Store, mysql_url, owner_at, patient, run},
    witness::{BodyReporter, Reporter, Testimony, Witness},
    zookeeper_server::ZookeeperServer,
};

/// Fails a test that starts another server than Redis without its feature: a newcomer may not have
/// that server.
#[cfg(feature = "stores")]
fn needs(feature: &str, is_on: bool) {
    assert!(is_on, "this test needs --features {feature}, and must be ignored without it");
}
