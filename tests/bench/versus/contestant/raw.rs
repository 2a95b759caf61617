//! A lock made of two bare commands: either the minimal pair or distlock's. The latter are sent
//! with a timeout, and give the lowest cost of any lock with distlock's guarantees.

use std::sync::LazyLock;
use std::time::Duration;

use redis::Script;
use redis::aio::MultiplexedConnection;
use uuid::Uuid;

use super::connection::{connect, connect_with_time_out};
use super::key_text;

pub(crate) struct Raw {
    connection: MultiplexedConnection,
    lease_ms: u64,
    words: Words,
}

/// Which commands are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Words {
    /// The minimum: set the key if it is free, delete it if it is still ours.
    Least,
    /// distlock's commands, which also return the holder and check for waiters, still in two round
    /// trips.
    Distlocks,
}

pub(crate) struct Held {
    key: String,
    owner: String,
}

impl Raw {
    pub(super) async fn connect(url: &str, lease: Duration, words: Words) -> Self {
        let mut connection = match words {
            Words::Least => connect(url).await,
            Words::Distlocks => connect_with_time_out(url).await,
        };
        let loading = words.release().load_async(&mut connection).await;
        loading.expect("the server takes scripts");
        Self { connection, lease_ms: lease.as_millis() as u64, words }
    }

    /// Acquires a lock that must be free.
    pub(crate) async fn hold(&self, key: u64) -> Held {
        self.try_hold(key).await.expect("nobody else has it")
    }

    /// Acquires a lock as hand-written code does: it asks every 10 ms.
    pub(crate) async fn hold_when_free(&self, key: u64) -> Held {
        loop {
            if let Some(held) = self.try_hold(key).await {
                return held;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn try_hold(&self, key: u64) -> Option<Held> {
        let names_holder = self.words == Words::Distlocks;
        let id = Uuid::new_v4().simple();
        let owner = if names_holder { format!("{PROCESS}/{id}") } else { id.to_string() };
        let held = Held { key: key_text(key), owner };
        let mut set = redis::cmd("SET");
        set.arg(&held.key).arg(&held.owner).arg("NX");
        if names_holder {
            set.arg("GET");
        }
        set.arg("PX").arg(self.lease_ms);
        let reply: Option<String> =
            set.query_async(&mut self.connection.clone()).await.expect("the server runs");
        // With `GET` the reply is the previous holder; without it, `OK` if the key was set.
        (reply.is_none() == names_holder).then_some(held)
    }

    /// One round trip.
    pub(crate) async fn ping(&self) {
        let ping = redis::cmd("PING");
        let pong: String =
            ping.query_async(&mut self.connection.clone()).await.expect("the server runs");
        assert_eq!(pong, "PONG");
    }

    /// Keeps the server busy for about as long as a renewal of fifty locks.
    pub(crate) async fn count(&self) {
        let counted: i32 =
            COUNT.invoke_async(&mut self.connection.clone()).await.expect("the server runs");
        assert_eq!(counted, 0);
    }

    pub(crate) async fn release(&self, held: Held) {
        let mut call = self.words.release().key(&held.key);
        if self.words == Words::Distlocks {
            let beside = |name| format!("distlock:{{{}}}:{name}", held.key);
            call.key(beside("queue")).key(beside("waiters")).arg(CLAIM_MS);
        }
        let freed: i32 = call
            .arg(&held.owner)
            .invoke_async(&mut self.connection.clone())
            .await
            .expect("the server runs");
        assert_eq!(freed, 1, "it was ours");
    }
}

impl Words {
    fn release(self) -> &'static Script {
        match self {
            Self::Least => &RELEASE,
            Self::Distlocks => &DISTLOCKS_RELEASE,
        }
    }
}

/// A process name of typical length.
const PROCESS: &str = "shop-7d9f:4711";
const CLAIM_MS: u32 = 500;

static COUNT: LazyLock<Script> = LazyLock::new(|| Script::new("for _ = 1, 50000 do end return 0"));

static RELEASE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end \
         return 0",
    )
});

static DISTLOCKS_RELEASE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("../../../../runtime/src/backend/redis/lua/now.lua"),
        include_str!("../../../../runtime/src/backend/redis/lua/release.lua"),
    ))
});
