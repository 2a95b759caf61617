//! The test servers, shared with the library's tests.

#![allow(dead_code)]

#[path = "../../../../tests/support/at_exit.rs"]
mod at_exit;
#[cfg(feature = "etcd")]
#[path = "../../../../tests/support/etcd_server.rs"]
pub(crate) mod etcd_server;
#[path = "../../../../tests/support/folder.rs"]
pub(crate) mod folder;
#[cfg(feature = "mysql")]
#[path = "../../../../tests/support/mariadb.rs"]
pub(crate) mod mariadb;
#[path = "../../../../tests/support/port.rs"]
pub(crate) mod port;
#[path = "../../../../tests/support/postgres_server.rs"]
pub(crate) mod postgres_server;
#[path = "../../../../tests/support/process.rs"]
pub(crate) mod process;
#[path = "../../../../tests/support/redis_server.rs"]
pub(crate) mod redis_server;
#[cfg(feature = "sentinel")]
#[path = "../../../../tests/support/sentinel.rs"]
pub(crate) mod sentinel;
#[path = "../../../../tests/support/server_clock.rs"]
pub(crate) mod server_clock;
#[path = "../../../../tests/support/storage.rs"]
pub(crate) mod storage;
#[cfg(feature = "zookeeper")]
#[path = "../../../../runtime/src/backend/contract/zookeeper_server.rs"]
pub(crate) mod zookeeper_server;
