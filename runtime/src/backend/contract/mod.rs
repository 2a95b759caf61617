//! The contract tests, which every store must pass.
//!
//! A store under test is a [`TestStore`], and has a line in `stores!` that lists the abilities it
//! lacks. No test that needs one of those is generated for it.

use std::sync::Arc;
use std::time::Duration;

use super::{Acquired, Backend, Channel, Contended, Lock, Released, StoreErrorKind, StoreResult};

#[cfg(feature = "cluster")]
pub(crate) mod cluster;
#[cfg(feature = "redis")]
mod compatible;
mod contender;
#[cfg(feature = "etcd")]
pub(crate) mod etcd;
#[cfg(all(feature = "file", target_os = "linux"))]
mod file;
mod memory;
#[cfg(feature = "redis")]
pub(crate) mod server;
#[cfg(feature = "zookeeper")]
pub(crate) mod zookeeper;

pub(crate) use self::contender::{Contender, Heard};

#[macro_use]
mod stores;

mod admin;
mod bring_along;
mod crowds;
mod fences;
mod foreign;
mod groups;
mod holds;
mod nodes;
mod queue;
#[cfg(feature = "redis")]
mod same;

/// A store under test, as other programs see it.
pub(crate) trait TestStore {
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

    /// Sets a key to a text, as another program does it. For the ability `ForeignValues`.
    fn put(&self, _key: &str, _value: &str, _ttl: Option<Duration>) {
        unreachable!("no other program writes to this store");
    }

    /// Sets a key to a value that is not a string. For the ability `ForeignValues`.
    fn put_other_type(&self, _key: &str) {
        unreachable!("no other program writes to this store");
    }

    /// Deletes a key. For the ability `ForeignValues`.
    fn remove(&self, _key: &str) {
        unreachable!("no other program writes to this store");
    }
}

impl dyn TestStore + '_ {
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
    Lock::new(key.into(), owner.into())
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
    testkit::eventually(what, Duration::from_secs(30), async move || condition()).await;
}

// Long enough not to expire in a test: on a busy machine, a few hundred requests can take a minute.
pub(crate) const LEASE: Duration = Duration::from_mins(5);
pub(crate) const KEEP: Duration = Duration::from_secs(200);
pub(crate) const CLAIM: Duration = Duration::from_secs(100);
pub(crate) const SHORT: Duration = Duration::from_millis(60);
