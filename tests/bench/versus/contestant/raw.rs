//! A lock made of two bare commands: set the key if it is free, delete it if it is still ours.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use redis::Script;
use redis::aio::MultiplexedConnection;
use uuid::Uuid;

use super::connection::connect;
use super::key_text;

pub(crate) struct Raw {
    connection: MultiplexedConnection,
    lease_ms: u64,
}

pub(crate) struct Held {
    key: String,
    owner: String,
}

impl Raw {
    pub(super) async fn connect(url: &str, lease: Duration) -> Self {
        let mut connection = connect(url).await;
        let loading = RELEASE.load_async(&mut connection).await;
        loading.expect("the server takes scripts");
        Self { connection, lease_ms: lease.as_millis() as u64 }
    }

    /// Acquires a lock that must be free.
    pub(crate) async fn hold(&self, key: u64) -> Held {
        self.try_hold(key).await.expect("nobody else has it")
    }

    /// Acquires a lock as hand-written code does: it asks every 10 ms, until `wait` has passed.
    pub(super) async fn hold_within(&self, key: u64, wait: Duration) -> Option<Held> {
        let deadline = Instant::now() + wait;
        while Instant::now() < deadline {
            if let Some(held) = self.try_hold(key).await {
                return Some(held);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        None
    }

    async fn try_hold(&self, key: u64) -> Option<Held> {
        let held = Held { key: key_text(key), owner: Uuid::new_v4().simple().to_string() };
        let mut set = redis::cmd("SET");
        set.arg(&held.key).arg(&held.owner).arg("NX").arg("PX").arg(self.lease_ms);
        let reply: Option<String> =
            set.query_async(&mut self.connection.clone()).await.expect("the server runs");
        reply.map(|_| held)
    }

    /// Keeps the server busy for about as long as a renewal of fifty locks.
    pub(crate) async fn count(&self) {
        let counted: i32 =
            COUNT.invoke_async(&mut self.connection.clone()).await.expect("the server runs");
        assert_eq!(counted, 0);
    }

    pub(crate) async fn release(&self, held: Held) {
        let freed: i32 = RELEASE
            .key(&held.key)
            .arg(&held.owner)
            .invoke_async(&mut self.connection.clone())
            .await
            .expect("the server runs");
        assert_eq!(freed, 1, "it was ours");
    }
}

static COUNT: LazyLock<Script> = LazyLock::new(|| Script::new("for _ = 1, 50000 do end return 0"));

static RELEASE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end \
         return 0",
    )
});
