//! The stores that behaviour tests run on, and access to their contents that bypasses the client
//! under test.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use async_trait::async_trait;
use distlock::settings::LockClientBuilder;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey};
use redis::AsyncCommands;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

pub use self::mysql::mysql_url;
use super::redis_server::RedisServer;

mod custom;
mod etcd;
#[cfg(target_os = "linux")]
mod file;
mod mysql;
mod postgres;
mod redisson;
#[cfg(feature = "zookeeper")]
mod zookeeper;

/// Runs each test on every store that supports it, as `the_test::memory`, `the_test::redis` and so
/// on. A test lists the abilities that it needs after a colon; they are defined in `stores!`.
///
/// On memory, and on a quorum of three stores in memory, the clock is paused, so leases and waits cost no
/// time. Elsewhere several threads run, and time is real. So a test may sleep where the passing of time is what
/// it is about (keep it short), takes the time from `tokio::time::Instant`, and waits for everything else by
/// [`eventually`](super::eventually). Servers are shared: keys come from [`unique_key`](super::unique_key).
///
/// ```text
/// on_every_store! {
///     async fn ttl_is_the_lease(store: Store): leases {
///         let key = unique_key("lease");
///         let guard = store.client().lock(LockKey::literal(key.clone())).acquire().await.unwrap();
///         assert!(store.remaining(&key).await.unwrap() <= Duration::from_secs(10));
///     }
/// }
/// ```
///
/// rustfmt does not format the inside of a macro. To avoid that, write the tests as plain functions
/// and list them: `on_every_store! { released_lock_is_free, ttl_is_the_lease: leases }`. The
/// compiler reports a test that is missing from the list as an unused function.
#[macro_export]
macro_rules! on_every_store {
    ($($tests:tt)*) => { $crate::tests_by! { on_all_with $($tests)* } };
}

/// Like `on_every_store!`, for code that never sees which store it runs on: only on memory, files
/// and Redis.
#[macro_export]
macro_rules! on_basic_stores {
    ($($tests:tt)*) => { $crate::tests_by! { on_basic_with $($tests)* } };
}

/// Makes a module for each test, which the macro `$stores` fills.
#[macro_export]
macro_rules! tests_by {
    ($stores:ident $(
        $(#[$attribute:meta])*
        async fn $name:ident($store:ident: Store) $(: $($need:ident)+)? $body:block
    )*) => {
        $(async fn $name($store: $crate::Store) $body)*

        $crate::tests_by! { $stores $($(#[$attribute])* $name $(: $($need)+)?),* }
    };
    ($stores:ident $($(#[$attribute:meta])* $name:ident $(: $($need:ident)+)?),* $(,)?) => {$(
        mod $name {
            // All stores share this function, so each store adds almost no compile time.
            fn test(store: $crate::Store) {
                let has_paused_time = store.has_paused_time();
                $crate::run(Box::pin(super::$name(store)), has_paused_time);
            }

            $crate::$stores! { [$($($need)+)?] $(#[$attribute])* }
        }
    )*};
}

#[macro_export]
macro_rules! on_basic_with {
    ($($needs_and_attributes:tt)*) => {
        $crate::test_on! { memory $($needs_and_attributes)* }
        $crate::test_on! { redis $($needs_and_attributes)* }
        #[cfg(target_os = "linux")]
        $crate::test_on! { file $($needs_and_attributes)* }
    };
}

/// Like `on_every_store!`, for sync tests that take a `&Store` and use no runtime or build their
/// own. Time is real on every store.
#[macro_export]
macro_rules! on_every_store_without_a_runtime {
    ($($name:ident $(: $($need:ident)+)?),* $(,)?) => {$(
        mod $name {
            fn test(store: $crate::Store) {
                super::$name(&store);
            }

            $crate::on_all_with! { [$($($need)+)?] }
        }
    )*};
}

/// Ignores tests on a store while the package that has them lacks the feature for that store.
#[macro_export]
macro_rules! on_store {
    (etcd: $($test:item)*) => {$(
        #[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
        $test
    )*};
    (mysql: $($test:item)*) => {$(
        #[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
        $test
    )*};
    (postgres: $($test:item)*) => {$(
        #[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
        $test
    )*};
    (redisson: $($test:item)*) => {$(
        #[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
        $test
    )*};
    (zookeeper: $($test:item)*) => {$(
        #[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
        $test
    )*};
    ($quick:ident: $($test:item)*) => { $($test)* };
}

/// Declares the stores, each as `NAME: the abilities it lacks;`. `Store::NAME()` must exist.
macro_rules! stores {
    ($d:tt abilities: $($ability:ident)+; $($(#[$only:meta])* $store:ident: $($lack:ident)*;)+) => {
        /// Makes a test of the function `test` for each store that has all of the abilities.
        #[macro_export]
        macro_rules! on_all_with {
            ($d($d needs_and_attributes:tt)*) => {$(
                $(#[$only])*
                $crate::test_on! { $store $d($d needs_and_attributes)* }
            )+};
        }

        #[macro_export]
        macro_rules! test_on {
            // Generate no test if the store lacks the ability.
            $($(
                ($store [$lack $d($d more:ident)*] $d($d attribute:tt)*) => {};
            )*)+
            $(
                ($d store:ident [$ability $d($d more:ident)*] $d($d attribute:tt)*) => {
                    $crate::test_on! { $d store [$d($d more)*] $d($d attribute)* }
                };
            )+
            ($d store:ident [] $d($d attribute:tt)*) => {
                $crate::on_store! { $d store:
                    #[test]
                    $d($d attribute)*
                    fn $d store() {
                        test($crate::Store::$d store());
                    }
                }
            };
        }
    };
}

// The abilities that a test may need:
//
//   admin       an operator can list holders and waiters, and change an owner
//   detach      a holder can leave its lock to another process
//   foreign     other programs can write a value that is not a lock under a key
//   groups      several owners can hold a lock together
//   leases      a lock ends with its lease, whatever its process does, and shows the time that is left
//   min_hold    a lock can last longer than its owner
//   offers      a release gives the lock to the next in line, so that nobody else finds it free in between
//   order       waiting clients are served in the order in which they came
//   short       a lease can be shorter than two seconds, and the time that is left is known to the millisecond
//   single      one value in one place is the whole lock
//   unwatched   deleting a lock sends no notification, so only a later request detects it
stores! { $
    abilities: admin detach foreign groups leases min_hold offers order short single unwatched;

    memory: ;
    quorum: admin groups offers single;
    redis: ;
    redisson: detach groups min_hold offers order unwatched;
    postgres: foreign;
    #[cfg(target_os = "linux")]
    file: admin foreign groups leases min_hold offers order;
    mysql: foreign groups offers order;
    etcd: foreign groups short unwatched;
    zookeeper: detach foreign groups leases min_hold;
    custom: admin detach foreign groups offers order;
}

/// Runs a test on a runtime of its own. A test that hangs fails after five minutes.
pub fn run(test: Pin<Box<dyn Future<Output = ()>>>, has_paused_time: bool) {
    let mut runtime = if has_paused_time {
        let mut runtime = Builder::new_current_thread();
        runtime.start_paused(true);
        runtime
    } else {
        let mut runtime = Builder::new_multi_thread();
        runtime.worker_threads(2);
        runtime
    };
    // A thread keeps the time, since a paused clock would jump to the limit.
    let ((_running, end), (is_late, late)) = (mpsc::channel::<()>(), oneshot::channel());
    thread::spawn(move || is_late.send(end.recv_timeout(Duration::from_mins(5))));
    runtime.enable_all().build().expect("a runtime").block_on(async {
        tokio::select! {
            biased;
            _ = late => panic!("the test waits for what never happens"),
            () = test => {}
        }
    });
}

/// A builder for a test that is not about timeouts. A busy machine can stall for longer than the
/// default ones allow.
pub fn patient(url: impl Into<String>) -> LockClientBuilder {
    let slow = Duration::from_secs(20);
    LockClient::builder().url(url).connect_timeout(slow).response_timeout(slow)
}

/// A store, as the test sees it.
#[derive(Clone, Debug)]
pub enum Store {
    Memory(MemoryStore),
    Quorum([MemoryStore; 3]),
    Redis(Arc<RedisServer>),
    Other(Arc<dyn OtherStore>),
}

/// Access to a store that has no variant of its own in `Store`. Each has a file in `stores/`.
#[async_trait]
pub trait OtherStore: Debug + Send + Sync {
    /// A builder for a client on this store.
    fn builder(&self) -> LockClientBuilder;

    /// The owner that holds `key`.
    async fn owner_of(&self, key: &str) -> Option<String>;

    /// Removes `key`, as an operator could.
    async fn remove(&self, key: &str);

    /// How many clients are queued for `key`. A store without `order` may return 1 for any number
    /// of waiters.
    async fn waiting(&self, key: &str) -> usize;

    /// The time until `key` expires. For tests that need `leases`.
    async fn remaining(&self, _key: &str) -> Option<Duration> {
        panic!("the test needs `leases`, and does not say so");
    }

    /// With a `ttl`, makes `value` the owner of `key`, replacing any holder (needs `leases`).
    /// Without a `ttl`, sets `key` to a value that never expires (needs `foreign`).
    async fn put_foreign(&self, _key: &str, _value: &str, _ttl: Option<Duration>) {
        panic!("the test needs `leases` or `foreign`, and does not say so");
    }

    /// Sets the free `key` to a value that is not a string. For tests that need `foreign`.
    async fn put_other_type(&self, _key: &str) {
        panic!("the test needs `foreign`, and does not say so");
    }
}

impl Store {
    /// Whether tests on this store pause tokio's clock, so that it advances only when all tasks are
    /// idle.
    pub fn has_paused_time(&self) -> bool {
        matches!(self, Self::Memory(_) | Self::Quorum(_))
    }

    /// A new store in memory.
    pub fn memory() -> Self {
        Self::Memory(MemoryStore::new())
    }

    /// A new quorum of stores in memory.
    pub fn quorum() -> Self {
        Self::Quorum(Default::default())
    }

    /// The Redis server that the tests of this process share.
    pub fn redis() -> Self {
        Self::Redis(RedisServer::shared())
    }

    /// A new client on this store: another instance of the service.
    pub fn client(&self) -> LockClient {
        self.builder().build().expect("default settings work")
    }

    /// A builder for a client on this store.
    pub fn builder(&self) -> LockClientBuilder {
        match self {
            Self::Memory(store) => LockClient::builder().memory_store(store.clone()),
            Self::Quorum(nodes) => LockClient::builder().quorum(nodes.clone()),
            Self::Redis(server) => patient(server.url()),
            Self::Other(store) => store.builder(),
        }
    }

    /// The value of `key`. For a lock, this is its owner.
    pub async fn owner_of(&self, key: &str) -> Option<String> {
        match self {
            Self::Memory(store) => store.get(key),
            Self::Quorum(nodes) => owner_at(nodes, key),
            Self::Redis(server) => {
                server.connection().await.get(key).await.expect("a text or nothing")
            }
            Self::Other(store) => store.owner_of(key).await,
        }
    }

    /// The time until `key` expires; `None` if it does not exist.
    pub async fn remaining(&self, key: &str) -> Option<Duration> {
        match self {
            // `MemoryStore` does not expose TTLs, so ask through a separate client.
            Self::Memory(_) | Self::Quorum(_) => {
                let holder = self.client().holder(LockKey::literal(key.to_owned())).await;
                holder.expect("a lock or nothing").map(|(_, remaining)| remaining)
            }
            Self::Redis(server) => {
                let milliseconds: i64 =
                    server.connection().await.pttl(key).await.expect("the server answers");
                assert_ne!(milliseconds, -1, "{key} has no TTL");
                u64::try_from(milliseconds).ok().map(Duration::from_millis)
            }
            Self::Other(store) => store.remaining(key).await,
        }
    }

    /// Overwrites `key` with the owner `value`, as another program could.
    pub async fn put_foreign(&self, key: &str, value: &str, ttl: Option<Duration>) {
        match self {
            Self::Memory(store) => store.insert_foreign(key, value, ttl),
            Self::Quorum(nodes) => {
                nodes.iter().for_each(|store| store.insert_foreign(key, value, ttl));
            }
            Self::Redis(server) => {
                let mut command = redis::cmd("SET");
                command.arg(key).arg(value);
                if let Some(ttl) = ttl {
                    command.arg("PX").arg(u64::try_from(ttl.as_millis()).expect("not that long"));
                }
                let mut connection = server.connection().await;
                command.exec_async(&mut connection).await.expect("the server answers");
            }
            Self::Other(store) => store.put_foreign(key, value, ttl).await,
        }
    }

    /// Puts a list under the free `key`.
    pub async fn put_other_type(&self, key: &str) {
        match self {
            Self::Memory(store) => store.insert_foreign_type(key),
            Self::Quorum(nodes) => nodes.iter().for_each(|store| store.insert_foreign_type(key)),
            Self::Redis(server) => {
                let pushed = server.connection().await.rpush(key, "no lock").await;
                let (): () = pushed.expect("the key was free");
            }
            Self::Other(store) => store.put_other_type(key).await,
        }
    }

    /// Removes `key` as another program could.
    pub async fn remove(&self, key: &str) {
        match self {
            Self::Memory(store) => store.remove(key),
            Self::Quorum(nodes) => nodes.iter().for_each(|store| store.remove(key)),
            Self::Redis(server) => {
                let (): () = server.connection().await.del(key).await.expect("the server answers");
            }
            Self::Other(store) => store.remove(key).await,
        }
    }
}

/// The owner of `key` on a majority of `nodes`, without the `~round` suffix of the stored values.
pub fn owner_at(nodes: &[MemoryStore], key: &str) -> Option<String> {
    let owners: Vec<_> = nodes
        .iter()
        .filter_map(|node| node.get(key))
        .map(|value| {
            value.rsplit_once('~').map_or_else(|| value.clone(), |(owner, _)| owner.to_owned())
        })
        .collect();
    let most = |owner: &&String| owners.iter().filter(|other| other == owner).count();
    owners.iter().find(|owner| most(owner) > nodes.len() / 2).cloned()
}
