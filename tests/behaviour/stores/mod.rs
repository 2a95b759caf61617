//! What is particular to one store, and its faults.
//!
//! `eviction`, `network`, `server`, `subscriber`, `successors`, `wire` and `write_pause` are of Redis.

mod cluster;
#[cfg(all(feature = "mysql", feature = "postgres"))]
mod database;
#[cfg(feature = "etcd")]
mod etcd;
mod eviction;
#[cfg(target_os = "linux")]
mod file;
mod healthy;
mod memory_faults;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
mod network;
mod other_programs;
mod partial_failures;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
mod quorum;
mod redis_as_run;
mod replica_acks;
mod replicas;
mod sentinel;
mod sentinel_epochs;
mod sentinel_refusals;
mod sentinel_silence;
mod server;
#[cfg(all(feature = "mysql", feature = "postgres"))]
mod slow_commits;
mod subscriber;
mod successors;
mod wire;
mod write_pause;
#[cfg(feature = "zookeeper")]
mod zookeeper;
