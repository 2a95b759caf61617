//! The state of a candidacy, and how other tasks learn of it.

use std::fmt;

use tokio::sync::watch;

use crate::fencing::FencingToken;
use crate::scope::held::HeldLock;

/// This instance's state in the election of a [`Leader`](crate::jobs::Leader).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaderState {
    /// No leader is known: at the start, between two leaders, and in the backoff after a term.
    Candidate,
    /// Another instance leads.
    Following {
        /// The leader's [instance name](crate::LockClient::instance), as of a second ago.
        leader: String,
    },
    /// This instance leads. It stays in this state during a short outage.
    Leading {
        /// See [`Term::token`](crate::jobs::Term::token).
        term: FencingToken,
    },
    /// [`run`](crate::jobs::Leader::run) has returned, or was dropped.
    Stopped,
    /// For about three seconds, the store has been down, has rejected this client, or has granted no
    /// locks. This instance keeps retrying.
    Unreachable,
}

/// A view of the [`LeaderState`], from [`Leader::watch`](crate::jobs::Leader::watch). Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct LeaderWatch(watch::Receiver<Announced>);

/// Tells the watches of each change, and of the end when it is dropped.
pub(super) struct Announcer(watch::Sender<Announced>);

#[derive(Debug)]
struct Announced {
    state: LeaderState,
    /// The lock, while the state is `Leading`.
    held: Option<HeldLock>,
}

impl LeaderState {
    /// The value of the label `state` in metrics.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Candidate => "candidate",
            Self::Following { .. } => "following",
            Self::Leading { .. } => "leading",
            Self::Stopped => "stopped",
            Self::Unreachable => "unreachable",
        }
    }
}

impl fmt::Display for LeaderState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Following { leader } => write!(f, "following {leader}"),
            Self::Leading { term } => write!(f, "leading in term {term}"),
            Self::Unreachable => f.write_str("cannot reach the store"),
            Self::Candidate | Self::Stopped => f.write_str(self.label()),
        }
    }
}

impl LeaderWatch {
    /// Waits for a change since the last call, and returns the latest state. Intermediate states
    /// are skipped. Returns `None` after [`Stopped`](LeaderState::Stopped).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the next call returns the change.
    pub async fn changed(&mut self) -> Option<LeaderState> {
        self.0.changed().await.ok()?;
        Some(self.0.borrow_and_update().current())
    }

    /// Returns the current state. It is never `Leading` after the lock's deadline, even if the
    /// process was frozen until now.
    #[must_use]
    pub fn state(&self) -> LeaderState {
        self.0.borrow().current()
    }
}

impl Announcer {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(Announced { state: LeaderState::Candidate, held: None }))
    }

    pub(super) fn watch(&self) -> LeaderWatch {
        LeaderWatch(self.0.subscribe())
    }

    /// Returns whether the state has changed.
    pub(super) fn announce(&self, state: LeaderState, held: Option<HeldLock>) -> bool {
        self.0.send_if_modified(|announced| {
            let is_new = announced.state != state;
            *announced = Announced { state, held };
            is_new
        })
    }
}

impl Drop for Announcer {
    fn drop(&mut self) {
        self.announce(LeaderState::Stopped, None);
    }
}

impl Announced {
    fn current(&self) -> LeaderState {
        if self.held.as_ref().is_some_and(HeldLock::is_lost) {
            return LeaderState::Candidate;
        }
        self.state.clone()
    }
}
