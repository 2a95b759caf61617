//! The contract tests, which every store must pass.
//!
//! A store under test is a [`TestStore`]. It lists its optional features ([`Ability`]), and tests
//! that need others are skipped. To test a new store, implement the trait in a file here and add a
//! line to `on_every_store!`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Acquired, Backend, Channel, Contended, Lock, Released, StoreErrorKind, StoreResult};

#[cfg(any(feature = "etcd", feature = "postgres", feature = "zookeeper"))]
#[path = "../../../../tests/support/at_exit.rs"]
pub(crate) mod at_exit;
#[cfg(feature = "cluster")]
pub(crate) mod cluster;
mod contender;
#[cfg(feature = "etcd")]
pub(crate) mod etcd;
#[cfg(all(feature = "file", target_os = "linux"))]
mod file;
mod memory;
#[cfg(feature = "redis")]
pub(crate) mod server;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "zookeeper"))]
#[path = "../../../../tests/support/storage.rs"]
pub(crate) mod storage;
#[cfg(feature = "zookeeper")]
pub(crate) mod zookeeper;
// The workspace's tests include this file too, and use the rest of it.
#[allow(dead_code)]
#[cfg(feature = "zookeeper")]
pub(crate) mod zookeeper_server;

pub(crate) use self::contender::{Contender, Heard};

/// Generates a test per store for each listed function, which takes a [`TestStore`]. The abilities
/// that a function requires follow a colon.
macro_rules! on_every_store {
    ($($behaviours:tt)*) => {
        on_store! { memory: crate::backend::memory::MemoryStore::new(), $($behaviours)* }
        #[cfg(all(feature = "file", target_os = "linux"))]
        on_store! { file: crate::backend::file::tests::TestFolder::new(), $($behaviours)* }
        #[cfg(feature = "etcd")]
        on_store! { etcd: crate::backend::contract::etcd::Visit::begin(), $($behaviours)* }
        #[cfg(feature = "mysql")]
        on_store! { mysql: crate::backend::mysql::tests::Database::new(), $($behaviours)* }
        on_store! { quorum: crate::backend::contract::memory::three_nodes(), $($behaviours)* }
        #[cfg(feature = "postgres")]
        on_store! { postgres: crate::backend::postgres::tests::Database::new(), $($behaviours)* }
        #[cfg(feature = "postgres")]
        on_store! { postgres_pooled: crate::backend::postgres::tests::Database::pooled(), $($behaviours)* }
        #[cfg(feature = "redis")]
        on_store! { redis: crate::backend::contract::server::RedisServer::start(), $($behaviours)* }
        #[cfg(feature = "redis")]
        on_store! { redisson: crate::backend::redis::RedissonServer::start(), $($behaviours)* }
        #[cfg(feature = "cluster")]
        on_store! { cluster: crate::backend::contract::cluster::Visit::begin(), $($behaviours)* }
        #[cfg(feature = "cluster")]
        on_store! {
            redisson_cluster: crate::backend::redis::RedissonCluster(crate::backend::contract::cluster::Visit::begin()),
            $($behaviours)*
        }
        #[cfg(feature = "zookeeper")]
        on_store! { zookeeper: crate::backend::contract::zookeeper::Path::new(), $($behaviours)* }
    };
}

/// Generates the tests of [`on_every_store`] for one store.
macro_rules! on_store {
    (
        $module:ident: $store:expr,
        $($behaviour:ident $(: $($ability:ident)+)?),* $(,)?
    ) => {
        mod $module {
            $(#[tokio::test]
            async fn $behaviour() {
                let store = $store;
                let store: &dyn crate::backend::contract::TestStore = &store;
                if store.can(&[$($(crate::backend::contract::Ability::$ability),+)?]) {
                    super::$behaviour(store).await;
                }
            })*
        }
    };
}

mod admin;
mod fences;
mod foreign;
mod groups;
mod holds;
mod nodes;
mod queue;
#[cfg(feature = "redis")]
mod same;

/// An optional feature of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ability {
    /// Locks can be listed and inspected, and their owners replaced.
    Admin,
    /// A release skips unreachable contenders, and a grant expires soon unless it is confirmed.
    Claims,
    /// Other programs can write under the keys of locks.
    ForeignValues,
    /// Several owners can hold a lock together.
    Groups,
    /// A lock becomes free when its lease is over, whatever its owner does.
    Leases,
    /// Clients receive events about locks that they do not hold.
    Messages,
    /// The store can be a node of a quorum.
    Node,
    /// A release grants the lock to the next contender, in the order in which they came.
    Queue,
}

/// A store under test, as other programs see it.
pub(crate) trait TestStore {
    /// The store's optional features.
    fn abilities(&self) -> &'static [Ability];

    /// A new client.
    fn backend(&self) -> Arc<dyn Backend>;

    /// The text under a key: the owner of the lock, if it is held.
    fn get(&self, key: &str) -> Option<String>;

    /// Whether no lock, place in a queue or foreign value is left.
    fn is_empty(&self) -> bool;

    /// The shortest lease that the store supports. It expires within twice this time.
    fn short(&self) -> Duration {
        SHORT
    }

    /// Whether the store is documented to refuse this key.
    fn refuses_key(&self, _key: &str) -> bool {
        false
    }

    /// How many clients receive events. `None` if the store notices a disconnect immediately.
    fn listeners(&self) -> Option<usize> {
        None
    }

    /// Sets a key to a text, as another program does it. For [`Ability::ForeignValues`].
    fn put(&self, _key: &str, _value: &str, _ttl: Option<Duration>) {
        unreachable!("no other program writes to this store");
    }

    /// Sets a key to a value that is not a string. For [`Ability::ForeignValues`].
    fn put_other_type(&self, _key: &str) {
        unreachable!("no other program writes to this store");
    }

    /// Deletes a key. For [`Ability::ForeignValues`].
    fn remove(&self, _key: &str) {
        unreachable!("no other program writes to this store");
    }
}

impl dyn TestStore + '_ {
    fn can(&self, needed: &[Ability]) -> bool {
        needed.iter().all(|ability| self.abilities().contains(ability))
    }

    async fn channel(&self) -> Arc<dyn Channel> {
        self.backend().open().await.unwrap()
    }

    async fn contender(&self) -> Contender {
        Contender::on(self.backend()).await
    }

    /// Waits until only `count` clients receive events.
    async fn wait_for_listeners(&self, count: usize) {
        let is_reached = || self.listeners().is_none_or(|listeners| listeners == count);
        eventually("the others leave", is_reached).await;
    }
}

pub(crate) fn lock(key: &str, owner: &str) -> Lock {
    Lock { key: key.into(), owner: owner.into() }
}

pub(crate) fn granted_to(lock: &Lock) -> Released {
    Released::Granted { owner: Arc::clone(&lock.owner) }
}

pub(crate) fn kind_of<T: std::fmt::Debug>(outcome: StoreResult<T>) -> StoreErrorKind {
    outcome.unwrap_err().kind
}

/// Acquires a lock, and asserts that it was free.
pub(crate) async fn hold(channel: &dyn Channel, lock: &Lock) {
    assert_eq!(channel.acquire(lock, LEASE).await.unwrap(), Acquired::Granted);
}

pub(crate) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < deadline, "in vain: {what}");
        sleep(Duration::from_millis(2)).await;
    }
}

// Long enough not to expire in a test: on a busy machine, a few hundred requests can take a minute.
pub(crate) const LEASE: Duration = Duration::from_secs(300);
pub(crate) const KEEP: Duration = Duration::from_secs(200);
pub(crate) const CLAIM: Duration = Duration::from_secs(100);
pub(crate) const SHORT: Duration = Duration::from_millis(60);
