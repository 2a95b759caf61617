//! The *marks* that a survey has found: the keys in which jobs record their ticks and their schedules.
//!
//! They are kept apart from the locks, so that they use up neither the room for locks nor the looks at them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::report::{Count, HolderReport, LockReport, LockState, TickState};
use crate::backend::Holder;
use crate::client::LockHolder;
use crate::util::clock::Timestamp;
use crate::util::job_key::TickKey;
use crate::util::job_note::JobNote;
use crate::util::owner_id::{self, ClientId, OwnerId, client_of};

/// The marks whose owners have a [`JobNote`].
#[derive(Debug, Default)]
pub(super) struct Marks(BTreeMap<Place, Sighting>);

/// What a mark's key says. The order keeps the marks of a job together, and within them those of a tick.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// For a schedule's key, the whole key.
    pub(super) job: Arc<str>,
    pub(super) tick: SystemTime,
    /// `None` for a schedule's key.
    pub(super) role: Option<TickKey>,
}

/// A mark as the store has last shown it.
#[derive(Debug)]
pub(super) struct Sighting {
    pub(super) holder: LockHolder,
    /// `None` if a release before 0.4.1 has set the mark.
    pub(super) note: Option<JobNote>,
    pub(super) at: Timestamp,
    /// The number of the search that has seen it.
    pub(super) search: u64,
}

pub(super) type Mark<'a> = (&'a Place, &'a Sighting);

impl Marks {
    /// Returns `None` if `holder` is no mark, and otherwise whether there was room for it among `most` marks.
    pub(super) fn note(
        &mut self,
        holder: &LockHolder,
        most: usize,
        search: u64,
        at: Timestamp,
    ) -> Option<bool> {
        let note = JobNote::of(holder.shared_owner())?;
        let place = Place::of_noted(holder.shared_key(), note)?;
        let has_room = self.0.len() < most || self.0.contains_key(&place);
        if has_room {
            self.0.insert(place, Sighting { holder: holder.clone(), note: Some(note), at, search });
        }
        Some(has_room)
    }

    /// Removes the marks that a complete `search` has not seen.
    pub(super) fn keep_those_of(&mut self, search: u64) {
        self.0.retain(|_, seen| seen.search == search);
    }

    pub(super) fn has(&self, place: &Place) -> bool {
        self.0.contains_key(place)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Mark<'_>> {
        self.0.iter()
    }

    /// Whether the job of `place` has a mark of that tick or of an earlier one.
    pub(super) fn has_job_since(&self, place: &Place) -> bool {
        let last = Place { role: Some(TickKey::Done), ..place.clone() };
        let before = self.0.range(..=last).next_back();
        before.is_some_and(|(it, _)| it.job == place.job && it.role.is_some())
    }
}

impl Place {
    /// Any key may have the form of a tick's key, so this does not make a mark.
    pub(super) fn of_tick(key: &str) -> Option<Self> {
        let (role, job, tick) = TickKey::parse(key)?;
        Some(Self { job: job.into(), tick: UNIX_EPOCH + tick, role: Some(role) })
    }

    fn of_noted(key: &Arc<str>, note: JobNote) -> Option<Self> {
        match note {
            JobNote::Schedule { .. } => {
                Some(Self { job: Arc::clone(key), tick: UNIX_EPOCH, role: None })
            }
            JobNote::Tick { .. } => Self::of_tick(key),
        }
    }

    pub(super) fn claim_key(&self) -> Arc<str> {
        self.key(TickKey::Claim)
    }

    pub(super) fn done_key(&self) -> Arc<str> {
        self.key(TickKey::Done)
    }

    fn key(&self, kind: TickKey) -> Arc<str> {
        kind.of(&self.job, self.tick.duration_since(UNIX_EPOCH).unwrap_or_default()).into()
    }
}

impl Sighting {
    pub(super) fn remaining_at(&self, now: Timestamp) -> Duration {
        self.holder.remaining().saturating_sub(now.since(self.at))
    }

    /// Whether its owner has let go of it.
    pub(super) fn rests(&self) -> bool {
        OwnerId::of(self.holder.shared_owner()).is_some_and(|id| id.has(owner_id::Mark::Resting))
    }
}

/// Describes a mark as a lock. `tick` is the state of its tick, and `own` the survey's own client.
pub(super) fn report(
    (place, seen): Mark<'_>,
    tick: TickState,
    (own, has_queue): (ClientId, bool),
    now: Timestamp,
) -> LockReport {
    // Nobody works under a claim, even if the request that marks it as resting has failed.
    let is_held = place.role == Some(TickKey::Attempt) && !seen.rests();
    let state = if is_held { LockState::Held } else { LockState::Resting };
    let tick = place.role.map(|_| tick);
    let explanation = match tick {
        Some(tick) => {
            format!("This is no lock. It records that a tick of the job {} is {tick}.", place.job)
        }
        None => "This is no lock. It records since when a job has had its schedule.".to_owned(),
    };
    let (key, owner) = (seen.holder.shared_key(), Arc::clone(seen.holder.shared_owner()));
    let holder = HolderReport {
        is_own: client_of(&owner) == Some(own),
        holder: LockHolder::new(key, Holder { owner, remaining: seen.remaining_at(now) }, None),
        state,
        lease: seen.holder.remaining(),
        usual_hold: None,
        is_leader: false,
        is_judged: true,
        is_stored: true,
    };
    LockReport {
        state,
        explanation: Some(explanation),
        tick,
        is_mark: true,
        holders: vec![holder],
        holder_count: Count::Exactly(1),
        ..LockReport::free(key, has_queue)
    }
}
