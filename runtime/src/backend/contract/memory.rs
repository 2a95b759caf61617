//! The `TestStore` for the memory store, and for a quorum of memory stores.

use std::sync::Arc;
use std::time::Duration;

use super::{CLAIM, SHORT, TestStore};
use crate::backend::memory::{MemoryBackend, MemoryStore};
use crate::backend::quorum::QuorumBackend;
use crate::backend::{Backend, contender_of};

/// Three stores that make one quorum.
pub(super) fn three_nodes() -> [MemoryStore; 3] {
    Default::default()
}

impl TestStore for MemoryStore {
    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(MemoryBackend::with_claim(self, CLAIM))
    }

    fn get(&self, key: &str) -> Option<String> {
        self.get(key)
    }

    fn is_empty(&self) -> bool {
        self.is_empty()
    }

    fn put(&self, key: &str, value: &str, ttl: Option<Duration>) {
        self.insert_foreign(key, value, ttl);
    }

    fn put_other_type(&self, key: &str) {
        self.insert_foreign_type(key);
    }

    fn remove(&self, key: &str) {
        self.remove(key);
    }
}

impl TestStore for [MemoryStore; 3] {
    fn backend(&self) -> Arc<dyn Backend> {
        let node = |store| Arc::new(MemoryBackend::new(store)) as Arc<dyn Backend>;
        Arc::new(QuorumBackend::new(self.iter().map(node).collect(), SHORT))
    }

    fn get(&self, key: &str) -> Option<String> {
        let values = self.each_ref().map(|store| store.get(key));
        assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
        values[0].as_deref().map(|value| contender_of(value).to_owned())
    }

    fn is_empty(&self) -> bool {
        self.iter().all(MemoryStore::is_empty)
    }

    fn put(&self, key: &str, value: &str, ttl: Option<Duration>) {
        self.iter().for_each(|store| store.insert_foreign(key, value, ttl));
    }

    fn put_other_type(&self, key: &str) {
        self.iter().for_each(|store| store.insert_foreign_type(key));
    }

    fn remove(&self, key: &str) {
        self.iter().for_each(|store| store.remove(key));
    }
}
