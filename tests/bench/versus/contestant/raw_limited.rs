//! A typical hand-written semaphore: a script counts the holders, and the caller retries shortly if
//! there are too many. It has no renewal and no fairness.

use std::sync::LazyLock;
use std::time::Duration;

use redis::Script;
use redis::aio::MultiplexedConnection;
use uuid::Uuid;

use super::connection::connect;
use super::{LIMIT, key_text};

pub(crate) struct RawLimited {
    connection: MultiplexedConnection,
    lease_ms: u64,
}

pub(crate) struct Held {
    key: String,
    owner: String,
}

impl RawLimited {
    pub(super) async fn connect(url: &str, lease: Duration) -> Self {
        let mut connection = connect(url).await;
        ENTER.load_async(&mut connection).await.expect("the server takes scripts");
        Self { connection, lease_ms: lease.as_millis() as u64 }
    }

    pub(super) async fn hold(&self, key: u64) -> Held {
        let held = Held { key: key_text(key), owner: Uuid::new_v4().simple().to_string() };
        let mut enter = ENTER.key(&held.key);
        enter.arg(&held.owner).arg(LIMIT).arg(self.lease_ms);
        loop {
            let entered: i32 =
                enter.invoke_async(&mut self.connection.clone()).await.expect("the server runs");
            if entered == 1 {
                return held;
            }
            tokio::time::sleep(BETWEEN_TRIES).await;
        }
    }

    pub(super) async fn release(&self, held: Held) {
        let mut remove = redis::cmd("ZREM");
        remove.arg(&held.key).arg(&held.owner);
        let removed: i32 =
            remove.query_async(&mut self.connection.clone()).await.expect("the server runs");
        assert_eq!(removed, 1, "it was ours");
    }
}

const BETWEEN_TRIES: Duration = Duration::from_millis(10);

static ENTER: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "local time = redis.call('TIME') \
         local now = time[1] * 1000 + math.floor(time[2] / 1000) \
         redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now) \
         if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[2]) then return 0 end \
         redis.call('ZADD', KEYS[1], now + ARGV[3], ARGV[1]) \
         redis.call('PEXPIRE', KEYS[1], ARGV[3]) \
         return 1",
    )
});
