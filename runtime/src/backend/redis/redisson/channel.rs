//! Implements `Channel` for Redisson's locks on one Redis connection.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use super::contenders::Contenders;
use super::names::{channel_of, token_of};
use super::reply;
use crate::backend::redis::channel::{RedisChannel, not_listening};
use crate::backend::redis::command::reply as redis_reply;
use crate::backend::redis::command::request::Request;
use crate::backend::roll_call::RollCallChannel;
use crate::backend::{
    Acquired, AdminChannel, BoxFuture, Channel, Contended, Holder, Issued, ListPage, Lock,
    Occupancy, PrimaryChannel, Released, Renewal, Renewed, Replaced, StoreResult,
};

pub(super) struct RedissonChannel {
    redis: Arc<RedisChannel>,
    /// The local waiters, if the channel was opened with `open_listening`.
    contenders: Option<Arc<Contenders>>,
}

impl RedissonChannel {
    pub(super) fn new(redis: Arc<RedisChannel>, contenders: Option<Arc<Contenders>>) -> Self {
        Self { redis, contenders }
    }

    /// Sends a request, and rewords a `WRONGTYPE` error for Redisson's format.
    fn request<T: Send + 'static>(
        &self,
        request: Request,
        read: fn(Value, &str) -> StoreResult<T>,
    ) -> BoxFuture<StoreResult<T>> {
        let connection = Arc::clone(self.redis.connection());
        Box::pin(async move {
            match connection.send(&request).await {
                Ok(reply) => read(reply, connection.address()),
                Err(failure) => Err(reply::explained(failure.error, connection.address())),
            }
        })
    }
}

impl Channel for RedissonChannel {
    fn is_open(&self) -> bool {
        self.redis.is_open()
    }

    fn answers_within(&self) -> Duration {
        self.redis.answers_within()
    }

    fn retire(&self, key: &str) {
        self.redis.retire(key);
    }

    fn delivers_events(&self) -> bool {
        self.redis.delivers_events()
    }

    fn acquire(&self, lock: &Lock, lease: Duration) -> BoxFuture<StoreResult<Acquired>> {
        self.request(Request::redisson_acquire(lock, lease), reply::acquired)
    }

    fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> BoxFuture<StoreResult<Contended>> {
        let Some(contenders) = self.contenders.clone() else {
            return Box::pin(async { Err(not_listening()) });
        };
        let acquiring = self.request(Request::redisson_acquire(lock, lease), reply::holder);
        let (lock, hears) = (lock.clone(), self.delivers_events());
        Box::pin(async move {
            if hears {
                contenders.add(&lock, keep);
            }
            Ok(contenders.answered(&lock, acquiring.await?, || hears))
        })
    }

    fn issue_token(&self, lock: &Lock, take: Option<Duration>) -> BoxFuture<StoreResult<Issued>> {
        let request = Request::redisson_issue_token(lock, &token_of(&lock.key), take);
        self.request(request, redis_reply::issued)
    }

    fn renew(&self, batch: &[Renewal]) -> BoxFuture<StoreResult<Vec<Renewed>>> {
        self.redis.renew(batch)
    }

    fn release(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        if let Some(contenders) = &self.contenders {
            contenders.remove(lock);
        }
        let request = Request::redisson_release(lock, &channel_of(&lock.key), "PUBLISH");
        let releasing = self.request(request, reply::released);
        self.redis.remembered(lock, claim, releasing, |released| released)
    }

    fn release_in_order(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        Box::pin(self.redis.connection().at_once(self.release(lock, claim)))
    }

    fn inspect(&self, key: &Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>> {
        self.request(Request::redisson_inspect(key), reply::holder)
    }

    fn into_primary(self: Arc<Self>) -> Option<Arc<dyn PrimaryChannel>> {
        Some(self)
    }

    fn into_admin(self: Arc<Self>) -> Option<Arc<dyn AdminChannel>> {
        Some(self)
    }
}

impl AdminChannel for RedissonChannel {
    fn look(&self, key: &Arc<str>, _most: usize) -> BoxFuture<StoreResult<Occupancy>> {
        self.request(Request::redisson_inspect(key), reply::occupancy)
    }

    fn list(&self, prefix: &Arc<str>, from: Arc<str>) -> BoxFuture<StoreResult<ListPage>> {
        self.redis.list(prefix, from)
    }

    fn replace(
        &self,
        former: Option<&Arc<str>>,
        lock: &Lock,
        lease: Duration,
    ) -> BoxFuture<StoreResult<Replaced>> {
        let request = Request::redisson_replace(former.map(|former| &**former), lock, lease);
        self.request(request, reply::replaced)
    }

    fn announce(&self, key: &Arc<str>) -> BoxFuture<StoreResult<()>> {
        self.redis.announce(key)
    }

    fn roll_call(&self) -> Option<&dyn RollCallChannel> {
        self.redis.roll_call()
    }
}

impl PrimaryChannel for RedissonChannel {
    fn renew_on_replicas(
        &self,
        batch: &[Renewal],
        replicas: u32,
        within: Duration,
    ) -> BoxFuture<StoreResult<(Vec<Renewed>, u32)>> {
        self.redis.renew_on_replicas(batch, replicas, within)
    }
}

impl fmt::Debug for RedissonChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RedissonChannel").field(&self.redis).finish()
    }
}
