//! Crate-private client methods for the operator page.

use std::sync::Arc;
use std::time::Duration;

use super::force_unlock::{ForcedUnlock, UnlockTarget};
use super::{LockClient, LockStatus};
use crate::backend::HoldsEnd;
use crate::error::LockError;
use crate::hold::refusal;
use crate::lease::Lease;
use crate::observe::name::Name;
use crate::observe::recent::Failure;
use crate::util::clock::Timestamp;

impl LockClient {
    /// The leases that this client holds, with their lock names.
    pub(crate) fn leases(&self) -> Vec<(Name, Arc<Lease>)> {
        let mut leases = self.0.core.named_leases();
        leases.retain(|(_, lease)| lease.over().is_none());
        leases
    }

    /// The keys that callers of this client wait for, each with its number of waiters.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = (Arc<str>, usize)> {
        self.0.core.awaited().into_iter().map(|(key, callers, _)| (key, callers))
    }

    /// The last losses and timeouts, and how long ago they were, the newest first.
    pub(crate) fn failures(&self) -> Vec<(Failure, Duration)> {
        self.0.core.recent.all()
    }

    /// Returns the holders and waiters of `key`, which includes the namespace.
    ///
    /// Cancel safe: it only reads.
    pub(crate) async fn inspect_stored(&self, key: &Arc<str>) -> Result<LockStatus, LockError> {
        self.look(key).await.map_err(|error| refusal::store(error).with_key(key))
    }

    /// Force-unlocks only `owner` of `key`, which includes the namespace.
    ///
    /// See [`force_unlock`](Self::force_unlock) for cancel safety.
    pub(crate) async fn free_from(
        &self,
        key: &str,
        owner: &str,
    ) -> Result<ForcedUnlock, LockError> {
        self.force_unlock(UnlockTarget::owner_of(key, owner)).await
    }

    /// Why this store cannot list locks or change their owners; `None` if it can.
    pub(crate) fn lacks_admin(&self) -> Option<&'static str> {
        self.0.core.capabilities.admin.err()
    }

    /// Whether `owner` belongs to a call of this client.
    pub(crate) fn made(&self, owner: &str) -> bool {
        crate::util::owner_id::OwnerId::of(owner)
            .is_some_and(|id| id.client() == self.0.core.instance.client())
    }

    /// Whether a lock in this store ends without renewals, and not only with its process.
    pub(crate) fn has_leases(&self) -> bool {
        self.0.core.capabilities.holds_end != HoldsEnd::WithProcess
    }

    /// The time by the clock of this client.
    pub(crate) fn now(&self) -> Timestamp {
        self.0.core.now()
    }
}
