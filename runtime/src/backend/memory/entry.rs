//! What is stored under one key.

use std::sync::Arc;
use std::time::Duration;

use super::group::Group;
use crate::backend::{
    Contended, Holder, Lock, Released, StoreError, StoreErrorKind, StoreResult, contender_of,
};
use crate::util::clock::Timestamp;
use crate::util::instance::is_owner;

#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    pub(crate) expires: Option<Timestamp>,
}

#[derive(Clone)]
pub(crate) enum Value {
    /// Several owners. In an `Arc`, so that reading the value copies no members.
    Group(Arc<Group>),
    OtherType,
    Text(Arc<str>),
}

impl Entry {
    pub(super) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Whether the owner of `lock` is the only holder.
    pub(super) fn belongs_to(&self, lock: &Lock) -> bool {
        matches!(&self.value, Value::Text(holder) if *holder == lock.owner)
    }

    /// The owner that replies name as the holder.
    pub(super) fn into_owner(self) -> StoreResult<Arc<str>> {
        match self.value {
            Value::Group(group) => Ok(group.holder()),
            Value::OtherType => Err(foreign("a value that is not a string")),
            Value::Text(owner) => Ok(owner),
        }
    }

    /// That owner, and the time until the lock expires. Fails if the entry is not a lock.
    pub(super) fn into_holder(self, now: Timestamp) -> StoreResult<Holder> {
        let (expires, owner) = (self.expires, self.into_owner()?);
        // An owner string without a TTL is a lock whose next renewal restores the TTL.
        if expires.is_none() && !is_owner(contender_of(&owner)) {
            return Err(foreign("a string without a TTL"));
        }
        Ok(Holder { owner, remaining: remaining(expires.unwrap_or(Timestamp::NEVER), now) })
    }

    /// The reply to a contender that this entry keeps out.
    pub(super) fn into_held(self, now: Timestamp) -> StoreResult<Contended> {
        let Holder { owner, remaining } = self.into_holder(now)?;
        Ok(Contended::Held { holder: owner, remaining })
    }

    /// The reply to a release by an owner that this entry does not belong to.
    pub(super) fn into_not_released(self, now: Timestamp) -> Released {
        self.into_holder(now).map_or(Released::Foreign, |_| Released::Taken)
    }
}

/// The time from `now` until `expires`. `Duration::MAX` for a lock without a TTL.
pub(super) fn remaining(expires: Timestamp, now: Timestamp) -> Duration {
    if expires == Timestamp::NEVER { Duration::MAX } else { expires.since(now) }
}

fn foreign(what: &str) -> StoreError {
    StoreError::new(StoreErrorKind::Foreign, format!("the key holds {what}"))
}
