//! The set-ups that the rig measures. Each is one row of its table.

use std::time::Duration;

use crate::shop::Shape::{self, *};

pub(crate) struct Row {
    /// `store/call`, by which the command line selects the row.
    pub(crate) name: String,
    pub(crate) store: &'static str,
    pub(crate) shape: Shape,
    pub(crate) instances: usize,
    /// How long a commit takes, if the store is a SQL database.
    pub(crate) commit: Duration,
    /// How long each buyer waits for the lock.
    pub(crate) wait: Duration,
    /// Buyers a second at the peak. `None` means 20 times the calm capacity.
    pub(crate) peak_rate: Option<f64>,
}

impl Row {
    pub(crate) fn all() -> Vec<Self> {
        let mut rows = Vec::new();
        for (store, shapes) in SHAPES {
            rows.extend(shapes.iter().map(|shape| Self::new(store, *shape)));
        }
        rows.extend([Self::slow_disk(10, 3), Self::slow_disk(30, 3), Self::slow_disk(5, 1)]);
        rows
    }

    fn new(store: &'static str, shape: Shape) -> Self {
        Self {
            name: format!("{store}/{}", shape.name()),
            store,
            shape,
            instances: 2,
            commit: Duration::from_millis(5),
            wait: Duration::from_secs(1),
            peak_rate: None,
        }
    }

    /// One instance asks MariaDB for far more distinct keys than its disk can commit. These rows
    /// depend on the limit on acquires in flight, and on which callers its queue skips.
    fn slow_disk(commit_ms: u64, wait_s: u64) -> Self {
        Self {
            name: format!("mysql/commit-{commit_ms}ms-wait-{wait_s}s"),
            instances: 1,
            commit: Duration::from_millis(commit_ms),
            wait: Duration::from_secs(wait_s),
            peak_rate: Some(400.0),
            ..Self::new("mysql", FreeKeys)
        }
    }

    /// Whether `word` is the row's name, its store or its call.
    pub(crate) fn is_named(&self, word: &str) -> bool {
        word == self.name || self.name.split('/').any(|part| part == word)
    }
}

/// On the other stores, 20 times the capacity for free keys would saturate the processor.
const SHAPES: [(&str, &[Shape]); 6] = [
    ("redis", &[Plain, Fencing, Cart, TwoHotKeys, Shared, Limited, Deadline]),
    ("quorum", &[Fencing, Cart]),
    ("postgres", &[Plain, Fencing, Cart, TwoHotKeys, Limited, Deadline, FreeKeys, FreeFencedKeys]),
    ("mysql", &[Fencing, Cart, Deadline, FreeKeys]),
    ("etcd", &[Fencing, Cart]),
    ("zookeeper", &[Fencing, Cart]),
];
