//! Redisson's locks: one server for all tests of this process.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_trait::async_trait;
use distlock::settings::LockClientBuilder;
use redis::FromRedisValue;

use super::super::commands::CommandLog;
use super::super::redis_server::RedisServer;
use super::{OtherStore, Store, patient};

#[derive(Debug)]
struct RedissonServer {
    server: RedisServer,
    /// Used to detect waiters, which the store itself does not record.
    log: CommandLog,
}

impl Store {
    pub fn redisson() -> Self {
        static SHARED: LazyLock<Arc<RedissonServer>> = LazyLock::new(|| {
            let server = RedisServer::start();
            server.stop_at_exit();
            Arc::new(RedissonServer { log: CommandLog::start(&server), server })
        });
        Self::Other(SHARED.clone())
    }
}

impl RedissonServer {
    async fn run<T: FromRedisValue>(&self, words: &[&str]) -> T {
        let mut command = redis::cmd(words[0]);
        command.arg(&words[1..]);
        let mut connection = self.server.connection().await;
        command.query_async(&mut connection).await.expect("the server answers")
    }
}

#[async_trait]
impl OtherStore for RedissonServer {
    fn builder(&self) -> LockClientBuilder {
        patient(format!("redisson+{}", self.server.url()))
    }

    async fn owner_of(&self, key: &str) -> Option<String> {
        self.run::<Vec<String>>(&["HKEYS", key]).await.pop()
    }

    async fn remove(&self, key: &str) {
        self.run::<()>(&["DEL", key]).await;
    }

    /// Returns 1 if the command log shows an acquire by an owner other than the holder.
    async fn waiting(&self, key: &str) -> usize {
        let holder = self.owner_of(key).await.unwrap_or_default();
        // EVALSHA <hash> 1 <key> <owner> <lease>
        let asked = format!(" 1 {key} ");
        usize::from(self.log.has(|command| {
            let owner = command.split_once(&asked).and_then(|(_, rest)| rest.split_once(' '));
            owner.is_some_and(|(owner, _)| owner != holder)
        }))
    }

    async fn remaining(&self, key: &str) -> Option<Duration> {
        let milliseconds: i64 = self.run(&["PTTL", key]).await;
        assert_ne!(milliseconds, -1, "{key} has no TTL");
        u64::try_from(milliseconds).ok().map(Duration::from_millis)
    }

    async fn put_foreign(&self, key: &str, value: &str, ttl: Option<Duration>) {
        let mut change = redis::pipe();
        // Use a transaction, so that the key is never free in between.
        change.atomic().del(key).hset(key, value, 1);
        if let Some(ttl) = ttl {
            change.pexpire(key, i64::try_from(ttl.as_millis()).unwrap());
        }
        let mut connection = self.server.connection().await;
        change.exec_async(&mut connection).await.expect("the server answers");
    }

    async fn put_other_type(&self, key: &str) {
        self.run::<()>(&["RPUSH", key, "no lock"]).await;
    }
}
