//! The manual: one page for each topic.
//!
//! These topics are documented in their own modules:
//!
//! - the attribute: [`distributed_lock`](macro@crate::distributed_lock)
//! - routes and services: [`layer`](crate::layer)
//! - a page for operators: [`page`](crate::page)
//! - servers, Sentinel, TLS and permissions: [`servers`](crate::servers)
//! - Redis Cluster: [`cluster`](crate::cluster)
//! - a quorum, and waiting for replicas: [`topologies`](crate::topologies)
//! - figures: [`costs`](crate::costs)

// Each page is a file in `docs/`, whose links point to other files so that it reads well in the
// repository. The first definition of a link wins, so `links.md` precedes each page and redirects
// those links to modules. A page whose examples need a feature has no doctests without it.

/// Using the lock without the attribute: [`LockClient`](crate::LockClient),
/// [`LockRequest`](crate::LockRequest), [`LockGuard`](crate::LockGuard) and
/// [`HeldLock`](crate::HeldLock).
///
#[doc = include_str!("links.md")]
#[cfg_attr(any(not(doctest), feature = "blocking"), doc = include_str!("../docs/by-hand.md"))]
pub mod by_hand {}

/// Whether a lock is what you need, and which store to keep it in.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/choosing.md")]
pub mod choosing {}

/// The command `distlock`: locks for scripts and operators.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/command.md")]
pub mod command {}

/// Differences from other lock libraries.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/coming-from.md")]
pub mod coming_from {}

/// Compatibility between releases, and the data format in Redis.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/compatibility.md")]
pub mod compatibility {}

/// Every kind of [`LockError`](crate::LockError), and what to do about it.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/errors.md")]
pub mod errors {}

/// Locks in etcd: connecting, permissions, failovers, and what is different there.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/etcd.md")]
pub mod etcd {}

/// One lock for Rust and Java services: [`LockFormat`](crate::LockFormat).
///
#[cfg(feature = "redis")]
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/redisson.md")]
pub mod redisson {}

/// Letting a database refuse the write of an earlier holder: [`FencingToken`](crate::FencingToken).
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/fencing.md")]
pub mod fencing {}

/// The guarantees, and the limits of any lock.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/guarantees.md")]
pub mod guarantees {}

/// Running a job once at each tick, across all instances: [`Job`](crate::Job).
///
#[doc = include_str!("links.md")]
#[cfg_attr(any(not(doctest), feature = "cron"), doc = include_str!("../docs/jobs.md"))]
pub mod jobs {}

/// Naming locks: [`LockKey`](crate::LockKey), [`lock_key!`](crate::lock_key) and
/// [`lock_template!`](crate::lock_template).
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/keys.md")]
pub mod keys {}

/// Letting several callers in at once, by [`shared`](crate::LockOptions::shared) or
/// [`max_holders`](crate::LockOptions::max_holders).
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/kinds.md")]
pub mod kinds {}

/// One instance works, and the others stand by: [`Leader`](crate::Leader).
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/leader.md")]
pub mod leader {}

/// Watching locks in production.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/metrics.md")]
pub mod metrics {}

/// Locks in a MariaDB or MySQL database: tables, permissions, failover.
///
#[doc = include_str!("links.md")]
#[cfg_attr(any(not(doctest), feature = "mysql"), doc = include_str!("../docs/mysql.md"))]
pub mod mysql {}

/// Calling locked code from locked code, and spawning tasks there:
/// [`LockScope`](crate::LockScope).
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/nesting.md")]
pub mod nesting {}

/// Seeing who holds a lock, freeing it, handing it over: [`inspect`](crate::LockClient::inspect),
/// [`force_unlock`](crate::LockClient::force_unlock), [`detach`](crate::LockGuard::detach).
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/operating.md")]
pub mod operating {}

/// Every setting, its default, and where to set it: [`LockOptions`](crate::LockOptions) and
/// [`LockClientBuilder`](crate::LockClientBuilder).
///
#[doc = include_str!("links.md")]
#[cfg_attr(any(not(doctest), feature = "serde"), doc = include_str!("../docs/options.md"))]
pub mod options {}

/// Locks in a PostgreSQL database: URLs, tables, permissions, poolers, failovers.
///
#[doc = include_str!("links.md")]
#[cfg_attr(any(not(doctest), feature = "postgres"), doc = include_str!("../docs/postgres.md"))]
pub mod postgres {}

/// Code to paste for stock, a cart, a cache and a payment, and the faults that each survives.
///
// No doctests: `tests/recipes` runs this code, with sqlx and real servers.
#[doc = include_str!("links.md")]
#[cfg_attr(not(doctest), doc = include_str!("../docs/recipes.md"))]
pub mod recipes {}

/// Ending a program without leaving locks behind.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/shutdown.md")]
pub mod shutdown {}

/// The guarantees of each store, and locks in files.
///
#[doc = include_str!("links.md")]
#[cfg_attr(any(not(doctest), feature = "file"), doc = include_str!("../docs/stores.md"))]
pub mod stores {}

/// Testing without Redis: [`MemoryStore`](crate::MemoryStore).
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/testing.md")]
pub mod testing {}

/// The order in which waiters get a lock, and when.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/waiting.md")]
pub mod waiting {}

/// Locks in ZooKeeper: one session carries all locks of a process.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/zookeeper.md")]
pub mod zookeeper {}
