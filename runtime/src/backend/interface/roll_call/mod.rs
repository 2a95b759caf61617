//! The roll call: a viewer asks all clients what they hold and wait for.
//!
//! Only Redis has it, since it can reach every client and cannot list its locks quickly. Other
//! stores implement nothing of this module.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::error::StoreResult;
use super::requests::BoxFuture;

pub(crate) mod report;

/// The requests of a roll call.
pub(crate) trait RollCallChannel: Send + Sync {
    /// Whether calls reach the [`Roster`] of this channel's client.
    fn hears_calls(&self) -> bool;

    /// Asks all clients that listen.
    fn call(&self, call: &RollCall) -> BoxFuture<StoreResult<()>>;

    /// Adds lines to the answers to the call `id`, which are kept for [`ANSWERS_LAST`]. A store
    /// whose memory is full keeps only the first line.
    fn answer(&self, id: &str, lines: &[Line]) -> BoxFuture<StoreResult<()>>;

    /// The `most` oldest lines of the answers so far, the oldest first.
    fn answers(&self, id: &str, most: usize) -> BoxFuture<StoreResult<Vec<Arc<str>>>>;

    /// How busy the server is on which a listing goes on at `position`.
    fn traffic(&self, position: &str) -> BoxFuture<StoreResult<Traffic>>;
}

/// The side of a client that hears roll calls. Like [`Events`](super::Events), it must neither
/// block nor call back into the store.
pub(crate) trait Roster {
    fn called(&self, call: RollCall);
}

/// Asks each client for a [`report`] of its `most` oldest holds in `scope`, and of as many waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RollCall {
    /// 32 hexadecimal digits.
    pub(crate) id: String,
    pub(crate) scope: Scope,
    pub(crate) most: usize,
}

/// The keys that a viewer asks about, with their namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Under(Arc<str>),
    Only(Arc<str>),
}

/// A line of an answer, and the age of what it names.
pub(crate) type Line = (Duration, Arc<str>);

/// A counter that grows with the requests of all clients to one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) server: Arc<str>,
    pub(crate) requests: u64,
}

impl RollCall {
    pub(crate) fn new(scope: Scope, most: usize) -> Self {
        Self { id: Uuid::new_v4().simple().to_string(), scope, most }
    }
}

impl Scope {
    pub(crate) fn has(&self, key: &str) -> bool {
        match self {
            Self::Under(prefix) => key.starts_with(&**prefix),
            Self::Only(only) => key == &**only,
        }
    }
}

/// How long the store keeps the answers after the last one.
pub(crate) const ANSWERS_LAST: Duration = Duration::from_secs(5);
