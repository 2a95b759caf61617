//! The store of one test, and its `LockClient`s.

use std::env;
use std::time::Duration;

use distlock::settings::LockClientBuilder;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey};
use url::Url;
use uuid::Uuid;

use crate::proxy::Proxy;
use crate::waiting::LONG;

/// A store with a random namespace, so that a test shares no key with other users of its Redis.
pub(crate) struct Store {
    kind: Kind,
    namespace: String,
}

enum Kind {
    Memory(MemoryStore),
    Redis(Url),
}

impl Store {
    pub(crate) fn memory() -> Self {
        Self::new(Kind::Memory(MemoryStore::new()))
    }

    pub(crate) fn redis() -> Self {
        let url = env::var("DISTLOCK_TEST_REDIS_URL").ok().and_then(|url| Url::parse(&url).ok());
        let url = url.filter(|url| url.scheme() == "redis");
        Self::new(Kind::Redis(url.expect("set DISTLOCK_TEST_REDIS_URL to a redis:// URL")))
    }

    /// A new, connected `LockClient`, which stands for one instance of a service.
    pub(crate) async fn client(&self) -> LockClient {
        let builder = match &self.kind {
            Kind::Memory(store) => self.patient().memory_store(store.clone()),
            Kind::Redis(url) => self.patient().url(url.as_str()),
        };
        builder.connect().await.unwrap()
    }

    /// Like [`client`](Self::client), but behind a proxy of its own.
    pub(crate) async fn proxied_client(&self) -> (LockClient, Proxy) {
        let Kind::Redis(url) = &self.kind else { panic!("the memory store has no connections") };
        let proxy = Proxy::start(url).await;
        (self.patient().url(proxy.url()).connect().await.unwrap(), proxy)
    }

    fn new(kind: Kind) -> Self {
        Self { kind, namespace: format!("distlock-portable:{}", Uuid::new_v4()) }
    }

    /// The lease outlasts the test, so an expiry cannot pass for a release.
    fn patient(&self) -> LockClientBuilder {
        let slow = Duration::from_secs(20);
        let builder = LockClient::builder().namespace(&self.namespace).wait(LONG).lease(LONG);
        builder.connect_timeout(slow).response_timeout(slow)
    }
}

/// The key that each test locks in its namespace: `stock:<sku_id>` for the SKU 7.
pub(crate) fn key() -> LockKey {
    LockKey::literal("stock:7")
}

/// Whether the store has a holder of [`key`].
pub(crate) async fn is_held(locks: &LockClient) -> bool {
    locks.holder(key()).await.unwrap().is_some()
}

/// Whether the store has a waiter for [`key`].
pub(crate) async fn has_waiter(locks: &LockClient) -> bool {
    !locks.inspect(key()).await.unwrap().waiting().is_empty()
}
