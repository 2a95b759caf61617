//! The stores without a server. They have no connections, and need no maintenance.

use std::fs;

use async_trait::async_trait;
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use distlock::testing::MemoryStore;
use tempfile::TempDir;
use testkit::server_folder;

use super::calls::Kind;
use super::store::{Store, listed_keys};
use super::sweep::Sweep;

sweep! { memory: MemoryStore::new(), [first_calls] }
sweep! { file: Folder(server_folder()), [first_calls] }

#[async_trait(?Send)]
impl Store for MemoryStore {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().memory_store(self.clone())
    }

    fn kinds(&self) -> &'static [Kind] {
        Kind::ALL
    }

    async fn entries(&self) -> Vec<String> {
        listed_keys(&self.builder().build().unwrap()).await
    }
}

struct Folder(TempDir);

#[async_trait(?Send)]
impl Store for Folder {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(format!("file://{}", self.0.path().display()))
    }

    fn kinds(&self) -> &'static [Kind] {
        Kind::EXCLUSIVE
    }

    async fn entries(&self) -> Vec<String> {
        let files = fs::read_dir(self.0.path()).unwrap().map(|entry| entry.unwrap().path());
        let locks = files.filter(|path| path.extension().is_some_and(|end| end == "lock"));
        locks.map(|path| fs::read_to_string(path).unwrap()).collect()
    }
}
