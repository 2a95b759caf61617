//! `#[distributed_lock]` on functions that are not async.

mod options;
mod shapes;

use std::fmt::Debug;

use distlock::blocking::BlockingClient;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey};

/// Two clients, and their store so that a test can remove locks.
struct Shop {
    store: MemoryStore,
    locks: LockClient,
    other: BlockingClient,
}

impl Shop {
    fn new() -> Self {
        let store = MemoryStore::new();
        let client = || LockClient::builder().memory_store(store.clone()).build().unwrap();
        Self { locks: client(), other: client().blocking(), store }
    }

    /// Runs `body` with a default client.
    fn open<T>(body: impl FnOnce(&Self) -> T) -> T {
        let shop = Self::new();
        shop.locks.blocking().scope_default(|| body(&shop))
    }

    /// Runs `body` while another client holds `key`.
    fn contended<T>(&self, key: &str, body: impl FnOnce() -> T) -> T {
        let guard = self.other.lock(LockKey::literal(key.to_owned())).acquire().unwrap();
        let value = body();
        guard.release().unwrap();
        value
    }

    fn is_held(&self, key: &str) -> bool {
        self.store.get(key).is_some()
    }
}

fn kind<T: Debug>(outcome: Result<T, LockError>) -> LockErrorKind {
    outcome.unwrap_err().kind()
}
