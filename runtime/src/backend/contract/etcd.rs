//! An etcd server that the tests of this process share, each with locks of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use testkit::Etcd;

use super::TestStore;
use crate::backend::Backend;
use crate::backend::etcd::EtcdBackend;
use crate::backend::etcd::tests::{Probe, patient};

/// A test's own part of the shared server.
pub(crate) struct Visit {
    url: String,
    probe: Probe,
}

impl Visit {
    pub(crate) fn begin() -> Self {
        static VISITS: AtomicU32 = AtomicU32::new(0);
        let url = format!("{}/visit/{}", Etcd::shared().url(), VISITS.fetch_add(1, Relaxed));
        let probe = Probe::at(&url);
        Self { url, probe }
    }
}

impl TestStore for Visit {
    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(EtcdBackend::new(patient(&self.url)))
    }

    fn get(&self, key: &str) -> Option<String> {
        let entries = self.probe.try_entries().unwrap().into_iter();
        let mut ours: Vec<_> = entries.filter(|entry| entry.key == key).collect();
        ours.sort_by_key(|entry| entry.created);
        ours.into_iter().next().map(|entry| entry.owner)
    }

    fn is_empty(&self) -> bool {
        self.probe.try_entries().unwrap().is_empty()
    }

    fn short(&self) -> Duration {
        Duration::from_secs(2)
    }
}
