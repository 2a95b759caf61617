//! One locked call, from its first poll to its release.

pub(crate) mod acquire;
pub(crate) mod detached;
pub(crate) mod entries;
pub(crate) mod future;
pub(crate) mod guard;
pub(crate) mod hand_over;
mod holding;
pub(crate) mod slots;
