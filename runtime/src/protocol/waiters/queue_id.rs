//! Which queue of this process a caller is in.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::backend::Lock;

/// Identifies a local queue. Callers that want an exclusive lock share one queue per key. For a
/// lock with several holders, each caller has its own queue and its own place in the store, so that
/// all of them can be admitted at once.
#[derive(Clone, Debug, Eq, PartialOrd, Ord)]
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
        let owner = lock.kind.limit().map(|_| Arc::clone(&lock.owner));
        Self { key: Arc::clone(&lock.key), owner }
    }
}

// Not derived, for speed: each call looks up its queue several times.
impl PartialEq for QueueId {
    fn eq(&self, other: &Self) -> bool {
        is_same_text(&self.key, &other.key) && self.owner == other.owner
    }
}

impl Hash for QueueId {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write(self.key.as_bytes());
        if let Some(owner) = &self.owner {
            hasher.write(owner.as_bytes());
        }
    }
}

/// Compares two keys or owners, which are usually clones of one `Arc`.
pub(super) fn is_same_text(one: &str, other: &str) -> bool {
    std::ptr::eq(one, other) || one == other
}
