//! One locked call, from its first poll to its release.

pub(crate) mod acquire;
pub(crate) mod cells;
mod deadlock_hint;
pub(crate) mod entries;
mod failed;
pub(crate) mod future;
mod gather;
pub(crate) mod guard;
mod nested;
pub(crate) mod request;
