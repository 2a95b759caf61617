//! One locked call, from its first poll to its release.

pub(crate) mod acquire;
pub(crate) mod entries;
pub(crate) mod future;
mod gather;
pub(crate) mod guard;
mod holding;
mod nested;
mod refused;
pub(crate) mod request;
pub(crate) mod slots;
