//! The commands and scripts for a Redis server, and the meaning of its replies.

pub(crate) mod admin_reply;
mod comments;
pub(crate) mod error;
pub(crate) mod fence;
pub(crate) mod group;
pub(crate) mod messages;
mod redisson;
pub(crate) mod reply;
pub(crate) mod request;
pub(crate) mod script;
pub(crate) mod side_keys;
pub(crate) mod slot;
