//! A store behind the public trait `LockStore`: a new map for each test.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use distlock::store::{BoxError, LockStore};
use tokio::task::yield_now;

use super::{OtherStore, Store};

#[derive(Clone, Debug, Default)]
struct MapStore(Arc<Mutex<Tables>>);

#[derive(Debug, Default)]
struct Tables {
    /// The owner and the end of each key.
    records: HashMap<String, (String, Instant)>,
    /// The keys whose present record was read, as it is by each poll of a waiter.
    polled: HashSet<String>,
    requests: u64,
    last_token: u64,
}

impl Store {
    pub fn custom() -> Self {
        Self::Other(Arc::new(MapStore::default()))
    }
}

impl MapStore {
    /// The tables, in which `key` has no ended record.
    fn tables(&self, key: &str) -> MutexGuard<'_, Tables> {
        let mut tables = self.0.lock().unwrap();
        if tables.records.get(key).is_some_and(|(_, end)| *end <= Instant::now()) {
            tables.records.remove(key);
        }
        tables
    }

    /// Lets concurrent requests overtake each other, as on a pool of connections.
    async fn travel(&self) {
        let turns = {
            let mut tables = self.0.lock().unwrap();
            tables.requests += 1;
            3 - tables.requests % 3
        };
        for _ in 0..turns {
            yield_now().await;
        }
    }

    /// Changes the end of the record of `key`, if `owner` has it.
    fn move_end(&self, key: &str, owner: &str, to: impl FnOnce(Instant) -> Instant) -> bool {
        let mut tables = self.tables(key);
        let record = tables.records.get_mut(key).filter(|(holder, _)| holder == owner);
        record.map(|(_, end)| *end = to(*end)).is_some()
    }

    fn record(&self, key: &str) -> Option<(String, Duration)> {
        let (owner, end) = self.tables(key).records.get(key).cloned()?;
        Some((owner, end.saturating_duration_since(Instant::now())))
    }
}

impl LockStore for MapStore {
    async fn take(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.travel().await;
        let mut tables = self.tables(key);
        let is_free = !tables.records.contains_key(key);
        if is_free {
            tables.polled.remove(key);
            tables.records.insert(key.to_owned(), (owner.to_owned(), Instant::now() + lease));
        }
        Ok(is_free)
    }

    async fn renew(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.travel().await;
        Ok(self.move_end(key, owner, |end| end.max(Instant::now() + lease)))
    }

    async fn release(&self, key: &str, owner: &str, keep: Duration) -> Result<bool, BoxError> {
        self.travel().await;
        Ok(self.move_end(key, owner, |_| Instant::now() + keep))
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        self.travel().await;
        Ok(self.record(key).inspect(|_| _ = self.tables(key).polled.insert(key.to_owned())))
    }

    async fn next_token(&self, key: &str) -> Result<Option<u64>, BoxError> {
        self.travel().await;
        let mut tables = self.tables(key);
        tables.last_token += 1;
        Ok(Some(tables.last_token))
    }
}

#[async_trait]
impl OtherStore for MapStore {
    fn builder(&self) -> LockClientBuilder {
        // As `patient` has them, for a busy machine.
        let (store, slow) = (self.clone(), Duration::from_secs(20));
        let builder = LockClient::builder().connect_timeout(slow).response_timeout(slow);
        builder.store(async move || Ok(store.clone()))
    }

    async fn owner_of(&self, key: &str) -> Option<String> {
        self.record(key).map(|(owner, _)| owner)
    }

    async fn remove(&self, key: &str) {
        self.tables(key).records.remove(key);
    }

    async fn waiting(&self, key: &str) -> usize {
        usize::from(self.tables(key).polled.contains(key))
    }

    async fn remaining(&self, key: &str) -> Option<Duration> {
        self.record(key).map(|(_, remaining)| remaining)
    }

    async fn put_foreign(&self, key: &str, value: &str, ttl: Option<Duration>) {
        let end = Instant::now() + ttl.expect("every record has an end");
        self.tables(key).records.insert(key.to_owned(), (value.to_owned(), end));
    }
}
