//! The kinds of locks.

use crate::util::instance::limit_of;

/// How many callers may hold a lock concurrently, as requested by one of its owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockKind {
    /// A single holder.
    Exclusive,
    /// At most this many holders: see [`max_holders`](crate::settings::LockOptions::max_holders).
    Limited(u32),
    /// Any number of holders: see [`shared`](crate::settings::LockOptions::shared).
    Shared,
}

impl LockKind {
    /// The kind that an owner string asks for.
    pub(crate) fn of(owner: &str) -> Self {
        Self::with_limit(limit_of(owner))
    }

    /// The kind with this [`limit`](Self::limit).
    pub(crate) fn with_limit(limit: Option<u32>) -> Self {
        match limit {
            None => Self::Exclusive,
            Some(0) => Self::Shared,
            Some(limit) => Self::Limited(limit),
        }
    }

    pub(crate) fn is_exclusive(self) -> bool {
        self == Self::Exclusive
    }

    /// The most holders at once: lower is stricter.
    pub(crate) fn at_most(self) -> u32 {
        match self {
            Self::Exclusive => 1,
            Self::Limited(limit) => limit,
            Self::Shared => u32::MAX,
        }
    }

    /// The limit as the stores write it: zero for unlimited, `None` for an exclusive lock.
    pub(crate) fn limit(self) -> Option<u32> {
        match self {
            Self::Exclusive => None,
            Self::Limited(limit) => Some(limit),
            Self::Shared => Some(0),
        }
    }
}
