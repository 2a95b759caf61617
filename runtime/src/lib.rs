#![doc = include_str!("links.md")]
#![doc = include_str!("../README.md")]
// Shows the required feature on each item.
#![cfg_attr(docsrs, feature(doc_cfg))]
// The docs link to items of every feature, which do not exist when the feature is off.
#![cfg_attr(
    not(all(feature = "cluster", feature = "macros", feature = "page", feature = "redis")),
    allow(rustdoc::broken_intra_doc_links)
)]
// The code that handles network faults is unused without a networked store.
#![cfg_attr(not(feature = "redis"), allow(dead_code))]

#[doc(hidden)]
#[path = "private.rs"]
pub mod __private;
mod backend;
mod call;
mod client;
mod driver;
mod duty;
mod error;
mod fencing;
pub mod guide;
mod hold;
mod key;
#[cfg(feature = "tower")]
pub mod layer;
mod lease;
mod observe;
mod options;
#[cfg(feature = "page")]
pub mod page;
mod protocol;
mod scope;
mod state;
pub mod survey;
pub mod testing;
mod util;

/// For the project's simulator. Not a part of the API.
#[cfg(feature = "__simulator")]
#[doc(hidden)]
pub mod __simulator {
    pub use crate::client::snapshot::ClientSnapshot;
    pub use crate::util::simulated::{Action, Line, World, set_world};
}

// See `guide.rs` for how these pages and their links are made.

/// See [`guide::stores`] for URLs and TLS, and [`guide::redis`] for Redis and Sentinel.
#[cfg(feature = "redis")]
pub mod servers {}

/// Redlock on a quorum of Redis servers, and waiting for replicas.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/quorum.md")]
pub mod topologies {}

/// Measured figures, compared with hand-written commands and other libraries.
///
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/costs.md")]
pub mod costs {}

/// Locks in a Redis Cluster.
///
#[cfg(feature = "cluster")]
#[doc = include_str!("links.md")]
#[doc = include_str!("../docs/cluster.md")]
pub mod cluster {}

pub use backend::credentials::Credentials;
pub use backend::memory::MemoryStore;
#[cfg(feature = "redis")]
pub use backend::redis::LockFormat;
pub use call::guard::{GuardScope, LockGuard};
#[cfg(feature = "blocking")]
pub use client::blocking::{BlockingClient, BlockingGuard, BlockingRequest};
pub use client::{
    ClientSettings, ClientStats, DetachedLock, ForcedUnlock, LocalLocks, LocalWait, LockClient,
    LockClientBuilder, LockHolder, LockOwner, LockPages, LockRequest, LockStats, LockStatus,
    QuorumNode, UnlockTarget,
};
pub use duty::{Job, Leader, LeaderState, LeaderWatch, Term, Tick, TickOutcome, WorkOutput};
pub use error::{LockError, LockErrorKind};
pub use fencing::FencingToken;
// Released as `distlock::stores`.
#[doc(inline)]
pub use guide::stores;
pub use key::{IntoLockKey, LockKey};
pub use options::{LockKind, LockOptions, OnLost, Release};
pub use scope::finish::{Finish, finish};
pub use scope::held::HeldLock;
pub use scope::spawned::{Instrumented, LockScope};

/// Runs a function for one caller at a time, per key, across all instances.
///
#[cfg(feature = "macros")]
#[doc = include_str!("links.md")]
#[cfg_attr(any(not(doctest), feature = "blocking"), doc = include_str!("../docs/distributed_lock.md"))]
pub use distlock_macros::distributed_lock;

/// Makes a [`LockKey`] from a template and the variables in scope.
///
/// The grammar is that of [`distributed_lock`](macro@distributed_lock)'s `key`: `<...>` holds a
/// variable or a constant, and from there fields, tuple indices, method calls and indexing.
///
/// ```
/// # struct Order { id: u64, region: String }
/// let order = Order { id: 7, region: "north/west".into() };
///
/// let key = distlock::lock_key!("order:<order.id>:<order.region>");
///
/// assert_eq!(key.as_str(), "order:7:north%2Fwest");
/// ```
#[cfg(feature = "macros")]
#[macro_export]
macro_rules! lock_key {
    ($($input:tt)*) => { $crate::__private::lock_key! { crate = $crate, $($input)* } };
}

/// Declares a lock once, with its settings, to be used everywhere.
///
/// The name becomes a value with a method `key`, which takes a reference for each name in the
/// template, in the order of their first appearance, and returns a [`LockKey`] that carries the
/// settings. Settings at the call site override them. Several locks are separated by `;`.
///
/// A route parses `<sku_id as u64>` as that type and formats it again, so that `7` and `007` are
/// one lock. `key` takes exactly the same type, here `&u64` (for `as str` a `&str`, for `as uuid` a
/// `&uuid::Uuid`), so the attribute and the route always build the same key from the same value.
///
/// The settings are `wait`, `lease`, `max_hold`, `fencing`, `max_holders`, `max_waiters`,
/// `min_hold`, `on_lost`, `reentrant`, `release`, `retry_errors`, `shared` and `strict`, as in
/// [`distributed_lock`](macro@distributed_lock).
///
/// ```
/// use distlock::{LockClient, LockError, distributed_lock, lock_template};
///
/// lock_template! {
///     /// One item of the stock.
///     pub STOCK = "stock:lock:<sku_id as u64>", wait = "3s", lease = "10s";
///     NIGHTLY = "jobs:nightly", max_hold = "1h"
/// }
///
/// #[distributed_lock(key = STOCK.key(&sku_id))]
/// async fn deduct(sku_id: u64) -> Result<(), LockError> {
///     println!("{sku_id} is ours");
///     Ok(())
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), LockError> {
/// let locks = LockClient::in_memory();
/// locks.scope_default(deduct(7)).await?;
/// locks.lock(NIGHTLY.key()).acquire().await?.release().await?;
/// # Ok(()) }
/// ```
#[cfg(feature = "macros")]
#[macro_export]
macro_rules! lock_template {
    ($($input:tt)*) => { $crate::__private::lock_template! { crate = $crate, $($input)* } };
}
