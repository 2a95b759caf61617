//! All events that can change what a survey knows.

use std::collections::HashSet;
use std::sync::Arc;

use super::known::Answers;
use super::marks::Place;
use crate::client::{LockHolder, LockStatus};
use crate::error::LockError;
use crate::util::clock::Timestamp;
use crate::util::owner_id::ClientId;

pub(super) enum Observation {
    /// A page of the current search. The holders of one key follow each other.
    Page(Vec<LockHolder>),
    /// The search has seen all keys.
    EndOfSearch { begun_at: Timestamp },
    /// A monitor could not read the next page.
    SearchFailed(LockError),
    /// The holders and the queue of one key.
    Look { status: LockStatus, asked_at: Timestamp },
    /// The key holds something other than a lock, or this user may not read it.
    NoLock(Arc<str>),
    /// These ticks have neither a run nor a done mark.
    Unfinished(Vec<Place>),
    /// The answers so far to the latest roll call, if they show who has answered.
    Answers(Option<Answers>),
    /// A client that has not answered by now has missed the roll call. The survey's `own` need not answer.
    EndOfRollCall { own: ClientId },
    /// The roll call has shown nothing, so no client is to blame for a missing answer.
    VoidRollCall { refusal: Option<LockError> },
    /// A monitor begins to look at locks, while these keys are on screens.
    StartOfLooks { shown: HashSet<Arc<str>> },
    /// A monitor has ended a round. It `had_all` if the search had found all locks before its looks.
    EndOfRound { had_all: bool, has_called: bool, error: Option<LockError> },
    /// A viewer has ended this hold by force.
    Unlocked { key: Arc<str>, owner: Arc<str> },
}
