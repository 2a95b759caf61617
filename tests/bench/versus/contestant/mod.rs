//! Who is measured. All do the same work, each in the way that its documentation shows.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ::distlock::LockOptions;
use futures_util::FutureExt as _;

mod async_redis_lock;
mod blpop;
mod connection;
mod distlock;
mod distributed_lock_redis;
pub(crate) mod program;
mod raw;
mod raw_grant;
mod raw_limited;
mod rslock;

pub(crate) use self::distlock::Distlock;
use self::distributed_lock_redis::{DistributedLockRedis, Kind};
pub(crate) use self::raw::Raw;
use self::raw::Words;

/// A contestant's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Name {
    Distlock,
    /// On the only node of a cluster.
    DistlockCluster,
    /// On such a node that refuses the script for several slots.
    DistlockPipelines,
    /// While viewers look at the server.
    DistlockViewed,
    /// Its locks that [`LIMIT`] may hold at once.
    DistlockLimited,
    /// Its locks that any number may hold at once.
    DistlockShared,
    /// `SET NX PX`, and compare-and-delete by a script: what no lock can do without.
    Raw,
    /// The same client with distlock's commands, which look for waiters as well: as fast as distlock could be
    /// if it did nothing but send them.
    RawQueued,
    /// The least that waits: a release that hands over in a script and tells by a message, and one
    /// round trip in which the receiver confirms. No care for what goes wrong.
    RawGrant,
    /// A script that counts the holders, asked again and again.
    RawLimited,
    /// What the quickest library of another language does, a blocking pop for a signal, without the
    /// library and the language.
    Blpop,
    AsyncRedisLock,
    DistributedLockRedis,
    /// Its locks with readers and a writer.
    DistributedReaders,
    DistributedSemaphore,
    /// That library.
    PythonRedisLock,
    /// `bsm/redislock` of Go.
    Redislock,
    /// `RLock` of Java.
    Redisson,
    /// That of Go.
    Redsync,
    Rslock,
}

/// A contestant that is connected.
pub(crate) enum Contestant {
    Distlock(Distlock),
    Raw(Raw),
    RawGrant(raw_grant::RawGrant),
    RawLimited(raw_limited::RawLimited),
    Blpop(blpop::Blpop),
    AsyncRedisLock(async_redis_lock::AsyncRedisLock),
    DistributedLockRedis(DistributedLockRedis),
    Rslock(rslock::Rslock),
}

/// A lock that is held until it is released.
pub(crate) enum Hold {
    Distlock(::distlock::LockGuard),
    Raw(raw::Held),
    RawGrant(raw_grant::Held),
    RawLimited(raw_limited::Held),
    Blpop(blpop::Held),
    AsyncRedisLock(Box<::async_redis_lock::Lock>),
    DistributedLockRedis(Box<distributed_lock_redis::Held>),
    Rslock(::rslock::LockGuard),
}

impl Name {
    pub(crate) const ALL: [Self; 20] = [
        Self::Distlock,
        Self::DistlockCluster,
        Self::DistlockPipelines,
        Self::DistlockViewed,
        Self::DistlockLimited,
        Self::DistlockShared,
        Self::Raw,
        Self::RawQueued,
        Self::RawGrant,
        Self::RawLimited,
        Self::Blpop,
        Self::AsyncRedisLock,
        Self::DistributedLockRedis,
        Self::DistributedReaders,
        Self::DistributedSemaphore,
        Self::PythonRedisLock,
        Self::Redislock,
        Self::Redisson,
        Self::Redsync,
        Self::Rslock,
    ];

    /// Those that can wait for a lock. (`distributed-lock-redis` gives up at once if there is one
    /// server.)
    pub(crate) const WAITING: [Self; 4] =
        [Self::Distlock, Self::RawGrant, Self::AsyncRedisLock, Self::Rslock];

    /// Those, and the ones of other languages.
    pub(crate) const SHARING: [Self; 7] = [
        Self::Distlock,
        Self::RawGrant,
        Self::AsyncRedisLock,
        Self::Redislock,
        Self::Redisson,
        Self::Redsync,
        Self::Rslock,
    ];

    /// Those, and the ones that have a connection for each waiter.
    pub(crate) const HANDING_OVER: [Self; 9] = [
        Self::Distlock,
        Self::RawGrant,
        Self::Blpop,
        Self::AsyncRedisLock,
        Self::PythonRedisLock,
        Self::Redislock,
        Self::Redisson,
        Self::Redsync,
        Self::Rslock,
    ];

    /// Those that take what is free.
    pub(crate) const TAKING: [Self; 9] = [
        Self::Distlock,
        Self::Raw,
        Self::RawQueued,
        Self::AsyncRedisLock,
        Self::DistributedLockRedis,
        Self::Redislock,
        Self::Redisson,
        Self::Redsync,
        Self::Rslock,
    ];

    /// Those that let [`LIMIT`] in at once.
    pub(crate) const LIMITED: [Self; 3] =
        [Self::DistlockLimited, Self::RawLimited, Self::DistributedSemaphore];

    /// Those that let any number in at once, or one alone.
    pub(crate) const SHARED: [Self; 2] = [Self::DistlockShared, Self::DistributedReaders];

    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Distlock => "distlock",
            Self::DistlockCluster => "distlock-cluster",
            Self::DistlockPipelines => "distlock-cluster-pipelines",
            Self::DistlockViewed => "distlock-viewed",
            Self::DistlockLimited => "distlock-limited",
            Self::DistlockShared => "distlock-shared",
            Self::Raw => "raw",
            Self::RawQueued => "raw-queued",
            Self::RawGrant => "raw-grant",
            Self::RawLimited => "raw-limited",
            Self::Blpop => "blpop",
            Self::AsyncRedisLock => "async-redis-lock",
            Self::DistributedLockRedis => "distributed-lock-redis",
            Self::DistributedReaders => "distributed-lock-redis-readers",
            Self::DistributedSemaphore => "distributed-lock-redis-semaphore",
            Self::PythonRedisLock => "python-redis-lock",
            Self::Redislock => "redislock",
            Self::Redisson => "redisson",
            Self::Redsync => "redsync",
            Self::Rslock => "rslock",
        }
    }

    /// Whether this machine has it.
    pub(crate) fn is_installed(self) -> bool {
        !program::is_foreign(self) || program::of(self).is_some()
    }

    /// A published library.
    pub(crate) fn is_peer(self) -> bool {
        matches!(
            self,
            Self::AsyncRedisLock
                | Self::DistributedLockRedis
                | Self::DistributedReaders
                | Self::DistributedSemaphore
                | Self::PythonRedisLock
                | Self::Redislock
                | Self::Redisson
                | Self::Redsync
                | Self::Rslock
        )
    }
}

impl Contestant {
    pub(crate) async fn connect(name: Name, url: &str, lease: Duration) -> Self {
        let distributed = async |kind| {
            Self::DistributedLockRedis(DistributedLockRedis::connect(url, lease, kind).await)
        };
        match name {
            Name::Distlock
            | Name::DistlockCluster
            | Name::DistlockPipelines
            | Name::DistlockViewed => Self::Distlock(Distlock::connect(url, lease).await),
            Name::DistlockLimited => {
                let options = LockOptions::new().max_holders(LIMIT);
                Self::Distlock(Distlock::connect_with(url, lease, options).await)
            }
            Name::DistlockShared => {
                let options = LockOptions::new().shared();
                Self::Distlock(Distlock::connect_with(url, lease, options).await)
            }
            Name::Raw => Self::Raw(Raw::connect(url, lease, Words::Least).await),
            Name::RawQueued => Self::Raw(Raw::connect(url, lease, Words::Distlocks).await),
            Name::RawGrant => Self::RawGrant(raw_grant::RawGrant::connect(url, lease).await),
            Name::RawLimited => {
                Self::RawLimited(raw_limited::RawLimited::connect(url, lease).await)
            }
            Name::Blpop => Self::Blpop(blpop::Blpop::connect(url, lease).await),
            Name::AsyncRedisLock => {
                Self::AsyncRedisLock(async_redis_lock::AsyncRedisLock::connect(url, lease).await)
            }
            Name::DistributedLockRedis => distributed(Kind::Lock).await,
            Name::DistributedReaders => distributed(Kind::ReadersAndWriter).await,
            Name::DistributedSemaphore => distributed(Kind::Semaphore).await,
            Name::PythonRedisLock | Name::Redislock | Name::Redisson | Name::Redsync => {
                unreachable!("it has a program of its own")
            }
            Name::Rslock => Self::Rslock(rslock::Rslock::connect(url, lease)),
        }
    }

    /// Takes the lock, however long that takes, runs `body` and releases.
    pub(crate) async fn section<T: Send>(&self, key: u64, body: impl FnOnce() -> T + Send) -> T {
        match self {
            // Its way to run a body under a lock.
            Self::Distlock(locks) => locks.section(key, body).await,
            _ => {
                let hold = self.hold(key).await;
                let output = body();
                self.release(hold).await;
                output
            }
        }
    }

    /// An empty section as a future of this contestant alone: no larger than it must be, where there
    /// are very many.
    pub(crate) fn small_section(
        self: &Arc<Self>,
        key: u64,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let this = Arc::clone(self);
        match &**self {
            // An async block would keep the request beside the call that it was moved into.
            Self::Distlock(locks) => {
                let section = locks.request(key).run(|_| async {});
                Box::pin(section.map(|outcome| outcome.expect("no loss")))
            }
            Self::RawGrant(_) => Box::pin(async move {
                if let Self::RawGrant(locks) = &*this {
                    let held = locks.hold(key).await;
                    locks.release(held).await;
                }
            }),
            Self::AsyncRedisLock(_) => Box::pin(async move {
                if let Self::AsyncRedisLock(locks) = &*this {
                    locks.hold(key).await.release().await.expect("no loss");
                }
            }),
            Self::Rslock(_) => Box::pin(async move {
                if let Self::Rslock(locks) = &*this {
                    locks.hold(key).await.release().await;
                }
            }),
            Self::Raw(_) | Self::RawLimited(_) | Self::Blpop(_) | Self::DistributedLockRedis(_) => {
                Box::pin(async move { this.section(key, || ()).await })
            }
        }
    }

    /// Takes the lock, by a future of this contestant alone: [`hold`](Self::hold) has room for the
    /// largest of them, eleven kilobytes.
    pub(crate) fn small_hold(
        self: &Arc<Self>,
        key: u64,
    ) -> Pin<Box<dyn Future<Output = Hold> + Send>> {
        let this = Arc::clone(self);
        match &**self {
            Self::Distlock(locks) => {
                let request = locks.request(key);
                Box::pin(async move {
                    Hold::Distlock(request.acquire().await.expect("waits long enough"))
                })
            }
            Self::AsyncRedisLock(_) => Box::pin(async move {
                let Self::AsyncRedisLock(locks) = &*this else { unreachable!("it is one") };
                Hold::AsyncRedisLock(Box::new(locks.hold(key).await))
            }),
            _ => Box::pin(async move { this.hold(key).await }),
        }
    }

    /// Takes the lock, however long that takes.
    pub(crate) async fn hold(&self, key: u64) -> Hold {
        match self {
            Self::Distlock(locks) => Hold::Distlock(locks.hold(key).await),
            Self::Raw(locks) => Hold::Raw(locks.hold(key).await),
            Self::RawGrant(locks) => Hold::RawGrant(locks.hold(key).await),
            Self::RawLimited(locks) => Hold::RawLimited(locks.hold(key).await),
            Self::Blpop(locks) => Hold::Blpop(locks.hold(key).await),
            Self::AsyncRedisLock(locks) => Hold::AsyncRedisLock(Box::new(locks.hold(key).await)),
            Self::DistributedLockRedis(locks) => {
                Hold::DistributedLockRedis(Box::new(locks.hold(key).await))
            }
            Self::Rslock(locks) => Hold::Rslock(locks.hold(key).await),
        }
    }

    /// Takes a lock alone that is shared otherwise.
    pub(crate) async fn hold_alone(&self, key: u64) -> Hold {
        match self {
            Self::Distlock(locks) => Hold::Distlock(locks.hold_alone(key).await),
            Self::DistributedLockRedis(locks) => {
                Hold::DistributedLockRedis(Box::new(locks.hold_alone(key).await))
            }
            _ => unreachable!("it has no shared locks"),
        }
    }

    /// Releases, and waits for the answer.
    pub(crate) async fn release(&self, hold: Hold) {
        match (self, hold) {
            (_, Hold::Distlock(guard)) => guard.release().await.expect("no loss"),
            (Self::Raw(locks), Hold::Raw(held)) => locks.release(held).await,
            (Self::RawGrant(locks), Hold::RawGrant(held)) => locks.release(held).await,
            (Self::RawLimited(locks), Hold::RawLimited(held)) => locks.release(held).await,
            (Self::Blpop(locks), Hold::Blpop(held)) => locks.release(held).await,
            (_, Hold::AsyncRedisLock(lock)) => lock.release().await.expect("no loss"),
            (_, Hold::DistributedLockRedis(handle)) => {
                distributed_lock_redis::release(*handle).await;
            }
            (_, Hold::Rslock(guard)) => guard.release().await,
            (_, Hold::Raw(_) | Hold::RawGrant(_) | Hold::RawLimited(_) | Hold::Blpop(_)) => {
                unreachable!("a hold of this contestant")
            }
        }
    }
}

impl fmt::Debug for Contestant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Contestant").finish_non_exhaustive()
    }
}

impl fmt::Debug for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hold").finish_non_exhaustive()
    }
}

/// The text of a key, for those that do not render one by a template.
pub(crate) fn key_text(key: u64) -> String {
    format!("bench:lock:{key}")
}

/// How many may hold a limited lock at once.
pub(crate) const LIMIT: u32 = 3;
