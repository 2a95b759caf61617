//! Locks in etcd: on a server that the tests share.

use std::time::Duration;

use async_trait::async_trait;
use distlock::settings::LockClientBuilder;

use super::super::etcd_server::Etcd;
use super::{OtherStore, Store, patient};

impl Store {
    pub fn etcd() -> Self {
        Self::Other(Etcd::shared())
    }
}

#[async_trait]
impl OtherStore for Etcd {
    fn builder(&self) -> LockClientBuilder {
        patient(self.url())
    }

    async fn owner_of(&self, key: &str) -> Option<String> {
        self.entries(key).await.into_iter().next().map(|first| first.owner)
    }

    async fn remove(&self, key: &str) {
        if let Some(first) = self.entries(key).await.first() {
            self.delete(&first.name).await;
        }
    }

    async fn waiting(&self, key: &str) -> usize {
        self.entries(key).await.len().saturating_sub(1)
    }

    async fn remaining(&self, key: &str) -> Option<Duration> {
        let mut lease = self.entries(key).await.into_iter().next()?.lease;
        loop {
            if let Some(left) = self.time_to_live(&lease).await {
                return Some(left);
            }
            // Between the two reads, a renewal may have moved the entry and revoked its former lease.
            let now = self.entries(key).await.into_iter().next()?.lease;
            if now == lease {
                return None;
            }
            lease = now;
        }
    }

    async fn put_foreign(&self, key: &str, value: &str, ttl: Option<Duration>) {
        let seconds = ttl.expect("etcd has no keys of other programs").as_secs_f64().ceil();
        let first = self.entries(key).await.into_iter().next();
        let name = first.map_or_else(|| format!("distlock/{key}/{value}"), |first| first.name);
        self.put(&name, value, seconds as u64).await;
    }
}
