//! Which queue of this process a caller is in.

use std::sync::Arc;

use crate::backend::Lock;
use crate::util::instance::limit_of;

/// Identifies a local queue. Callers that want an exclusive lock share one queue per key. For a
/// lock with several holders, each caller has its own queue and its own place in the store, so that
/// all of them can be admitted at once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct QueueId {
    pub(crate) key: Arc<str>,
    /// The caller's owner string, fixed for the life of the queue. `None` for an exclusive lock.
    pub(crate) owner: Option<Arc<str>>,
}

impl QueueId {
    /// The queue for the exclusive lock of `key`.
    pub(crate) const fn of_key(key: Arc<str>) -> Self {
        Self { key, owner: None }
    }

    /// The queue of the caller that has `lock`, or wants it.
    pub(crate) fn of(lock: &Lock) -> Self {
        let owner = limit_of(&lock.owner).map(|_| Arc::clone(&lock.owner));
        Self { key: Arc::clone(&lock.key), owner }
    }
}
