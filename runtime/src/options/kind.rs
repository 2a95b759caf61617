//! The kinds of locks.

use crate::util::instance::limit_of;

/// How many callers may hold a lock at once, as requested by one of its owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockKind {
    /// A single holder.
    Exclusive,
    /// At most this many holders: see [`max_holders`](crate::LockOptions::max_holders).
    Limited(u32),
    /// Any number of holders: see [`shared`](crate::LockOptions::shared).
    Shared,
}

impl LockKind {
    /// The kind that an owner string asks for.
    pub(crate) fn of(owner: &str) -> Self {
        match limit_of(owner) {
            None => Self::Exclusive,
            Some(0) => Self::Shared,
            Some(limit) => Self::Limited(limit),
        }
    }

    pub(crate) fn is_exclusive(self) -> bool {
        self == Self::Exclusive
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
