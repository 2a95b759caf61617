//! Public types that describe the holders and waiters of a lock.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Holder, Occupancy};
use crate::options::LockKind;
use crate::util::instance::{instance_of, shown_owner};

/// The owner of a lock, or of a client's entry in its queue. Callers that pass a lock on within a
/// process share one.
///
/// Its text is `<instance>/<id>`, where the instance is `<host>:<process id>` unless the client
/// [has another name](crate::settings::LockClientBuilder::instance). For another program's lock, it
/// is the value that the program stored. That value may be a secret, so only [`as_str`](Self::as_str)
/// returns it: `Display` and `Debug` show a description.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct LockOwner(Arc<str>);

/// One holder of a lock, as returned by [`LockClient::inspect`](crate::LockClient::inspect).
///
/// Pass it to [`LockClient::force_unlock`](crate::LockClient::force_unlock) to remove only this
/// holder.
#[derive(Clone, Debug)]
pub struct LockHolder {
    key: Arc<str>,
    owner: LockOwner,
    remaining: Duration,
    pub(super) age: Option<Duration>,
}

/// The holders and waiters of a lock, returned by
/// [`LockClient::inspect`](crate::LockClient::inspect).
#[derive(Clone, Debug)]
pub struct LockStatus {
    key: Arc<str>,
    pub(super) holders: Vec<LockHolder>,
    waiting: Vec<LockOwner>,
    waiting_total: Option<usize>,
}

/// The locks that a client holds and waits for, returned by
/// [`LockClient::held`](crate::LockClient::held).
#[derive(Clone, Debug)]
pub struct LocalLocks {
    pub(super) holders: Vec<LockHolder>,
    pub(super) waiting: Vec<LocalWait>,
}

/// The callers of this client that wait for one key.
#[derive(Clone, Debug)]
pub struct LocalWait {
    pub(super) key: Arc<str>,
    pub(super) callers: usize,
    pub(super) longest: Duration,
}

impl LockOwner {
    /// The owner string as stored.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The [name of the client](crate::LockClient::instance). `None` for another program.
    #[must_use]
    pub fn instance(&self) -> Option<&str> {
        instance_of(&self.0)
    }

    /// The host, if the client has its default name.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.host_and_process().map(|(host, _)| host)
    }

    /// The process id, if the client has its default name.
    #[must_use]
    pub fn process(&self) -> Option<u32> {
        self.host_and_process().map(|(_, process)| process)
    }

    /// The kind of lock that this owner requested.
    #[must_use]
    pub fn kind(&self) -> LockKind {
        LockKind::of(&self.0)
    }

    fn host_and_process(&self) -> Option<(&str, u32)> {
        let (host, process) = self.instance()?.rsplit_once(':')?;
        Some((host, process.parse().ok()?))
    }
}

impl LockHolder {
    pub(crate) fn new(key: &Arc<str>, holder: Holder, age: Option<Duration>) -> Self {
        let Holder { owner, remaining } = holder;
        Self { key: Arc::clone(key), owner: LockOwner(owner), remaining, age }
    }

    /// The full key, namespace included.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The owner that holds the lock.
    #[must_use]
    pub fn owner(&self) -> &LockOwner {
        &self.owner
    }

    /// How long the lock lasts if nobody renews it. [`Duration::MAX`] if it never expires.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.remaining
    }

    /// How long the lock has been held. Known for the inspecting client's own locks, and in a
    /// [survey](crate::LockClient::survey) if the holder reported it.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.age
    }

    pub(crate) fn shared_key(&self) -> &Arc<str> {
        &self.key
    }

    pub(crate) fn shared_owner(&self) -> &Arc<str> {
        &self.owner.0
    }
}

impl LockStatus {
    pub(super) fn new(key: Arc<str>, holders: Vec<LockHolder>) -> Self {
        Self { key, holders, waiting: Vec::new(), waiting_total: None }
    }

    /// Adds the waiters that the store reported.
    pub(super) fn with_waiting(mut self, seen: Occupancy) -> Self {
        for owner in seen.waiting {
            self.waiting.push(LockOwner(owner));
        }
        Self { waiting_total: Some(seen.waiting_total), ..self }
    }

    /// The full key, namespace included.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The holders (at most 1000), latest expiry first. Empty if the lock is free.
    #[must_use]
    pub fn holders(&self) -> &[LockHolder] {
        &self.holders
    }

    /// The waiters (at most 1000), in queue order. A client has one entry for all its callers,
    /// usually for the kind of lock that the first of them wants. A
    /// [survey](crate::LockClient::survey) counts the callers.
    #[must_use]
    pub fn waiting(&self) -> &[LockOwner] {
        &self.waiting
    }

    /// The length of the queue, which may include dead processes. `None` if the store [does not
    /// report waiters](crate::guide::stores#features).
    #[must_use]
    pub fn waiting_total(&self) -> Option<usize> {
        self.waiting_total
    }
}

impl LocalLocks {
    /// The locks that the client holds, oldest first.
    #[must_use]
    pub fn holders(&self) -> &[LockHolder] {
        &self.holders
    }

    /// The locks that its callers wait for, sorted by key.
    #[must_use]
    pub fn waiting(&self) -> &[LocalWait] {
        &self.waiting
    }
}

impl LocalWait {
    /// The full key, namespace included.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// How many callers wait.
    #[must_use]
    pub fn callers(&self) -> usize {
        self.callers
    }

    /// How long the earliest caller has waited.
    #[must_use]
    pub fn longest(&self) -> Duration {
        self.longest
    }
}

impl fmt::Display for LockOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown_owner(&self.0))
    }
}

impl fmt::Debug for LockOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&shown_owner(&self.0), f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_says_who_it_is_as_far_as_its_text_does() {
        let id = "0123456789abcdef0123456789abcdef";
        for (text, instance, host, process, kind) in [
            (
                format!("web-7:42/{id}"),
                Some("web-7:42"),
                Some("web-7"),
                Some(42),
                LockKind::Exclusive,
            ),
            (format!("a:b:1/{id}+0"), Some("a:b:1"), Some("a:b"), Some(1), LockKind::Shared),
            (format!("worker/{id}+3"), Some("worker"), None, None, LockKind::Limited(3)),
            ("another program:1".into(), None, None, None, LockKind::Exclusive),
        ] {
            let owner = LockOwner(text.into());
            assert_eq!(owner.instance(), instance, "{owner}");
            assert_eq!((owner.host(), owner.process()), (host, process), "{owner}");
            assert_eq!(owner.kind(), kind, "{owner}");
        }
    }
}
