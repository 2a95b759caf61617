//! Gathers the marks and the lock of each job, for its [verdict](super::job_verdict).

use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use super::job_report::JobReport;
use super::job_verdict::{self, Reading, Tick};
use super::known::Known;
use super::known_holder::JITTER;
use super::marks::{self, Mark, Place, Sighting};
use super::report::{LockReport, LockState, TickState};
use super::source::Source;
use crate::util::clock::{Timestamp, wall};
use crate::util::job_key::TickKey;
use crate::util::job_note::JobNote;
use crate::util::owner_id::client_of;

/// The marks of all jobs at one moment.
pub(super) struct Jobs<'a> {
    known: &'a Known,
    now: Timestamp,
    /// Marks of releases before 0.4.1, which are among the known locks because they have no note.
    unnoted: Vec<(Place, Sighting)>,
}

impl<'a> Jobs<'a> {
    /// Only a note makes a job. But an earlier release may share that job's later ticks, or have finished one.
    pub(super) fn new(known: &'a Known, now: Timestamp) -> Self {
        let unnoted = known.locks.iter().filter_map(|(key, lock)| {
            let seen = lock.holders.first().filter(|seen| seen.has_min_hold())?;
            let place = Place::of_tick(key).filter(|place| known.marks.has_job_since(place))?;
            let holder = seen.holder(key, seen.seen_at);
            Some((place, Sighting { holder, note: None, at: seen.seen_at, search: 0 }))
        });
        Self { known, now, unnoted: unnoted.collect() }
    }

    /// The keys among the known locks that are marks.
    pub(super) fn unnoted_keys(&self) -> HashSet<&str> {
        self.unnoted.iter().map(|(_, seen)| seen.holder.key()).collect()
    }

    /// Reports on each job, the worst first, and says which of the `locks` are their runs. `searched_at` is when
    /// the last search began that has found all marks.
    pub(super) fn report(
        &self,
        locks: &mut [LockReport],
        source: &Source,
        searched_at: Option<Timestamp>,
    ) -> Vec<JobReport> {
        let now = wall();
        let reading =
            Reading { searched_at: searched_at.map(|at| now - source.now().since(at)), now };
        let mut locks: HashMap<_, _> = locks.iter_mut().map(|it| (it.key.clone(), it)).collect();
        let marks = self.marks();
        let jobs = marks.chunk_by(|(one, _), (other, _)| one.job == other.job);
        // If the prefix cuts into a job's keys, its lock and some ticks are not seen.
        let jobs = jobs.filter(|marks| source.scope.has(&marks[0].0.job)).filter_map(|marks| {
            let (key, ticks) = (&*marks[0].0.job, Vec::from_iter(self.ticks(marks).map(|it| it.1)));
            let lock = locks.get_mut(key).filter(|lock| !ticks.is_empty() && is_run(lock));
            let run = lock.map(|lock| {
                lock.is_run = true;
                &**lock
            });
            job_verdict::judge(key, &ticks, run, reading)
        });
        let mut jobs: Vec<_> = jobs.collect();
        // They are in the order of their keys.
        jobs.sort_by_key(|job| {
            (!job.run_problem.is_some_and(LockState::is_stuck), !job.has_problem(), job.state)
        });
        jobs
    }

    /// Describes each mark as a lock.
    pub(super) fn report_marks(&self, source: &Source) -> Vec<LockReport> {
        let (marks, viewer) = (self.marks(), (source.own_client(), source.has_queue()));
        let reports = marks.chunk_by(is_same_tick).flat_map(|marks| {
            marks.iter().map(move |mark| marks::report(*mark, state_of(marks), viewer, self.now))
        });
        reports.collect()
    }

    /// The ticks that seem to wait for another attempt, without proof of that.
    pub(super) fn doubtful_ticks(&self) -> Vec<Place> {
        let (marks, now) = (self.marks(), wall());
        let is_doubtful = |(place, tick): &(&Place, Tick<'_>)| {
            tick.state == TickState::Begun
                && !tick.has_failed
                && tick.due > Some(now)
                && !self.known.locks.contains_key(&place.job)
        };
        self.ticks(&marks).filter(is_doubtful).map(|(place, _)| place.clone()).collect()
    }

    /// The marks in their order, without those that the store may have lost in an outage.
    fn marks(&self) -> Vec<Mark<'_>> {
        let all =
            self.known.marks.iter().chain(self.unnoted.iter().map(|(place, seen)| (place, seen)));
        let mut marks: Vec<_> =
            all.filter(|(_, seen)| seen.at >= self.known.doubted_before).collect();
        if !self.unnoted.is_empty() {
            marks.sort_by_key(|(place, _)| *place);
        }
        marks
    }

    /// Each tick of these `marks`, with the place of its first mark.
    fn ticks<'m>(&self, marks: &[Mark<'m>]) -> impl Iterator<Item = (&'m Place, Tick<'m>)> {
        // The done mark of a tick that is expiring may be gone, although the search has seen its claim.
        let lasts = |marks: &&[Mark<'_>]| {
            marks[0].0.role.is_some() && marks[0].1.remaining_at(self.now) > JITTER
        };
        marks.chunk_by(is_same_tick).filter(lasts).map(|marks| {
            let first = marks[0].0;
            (first, tick_of(marks, self.known.unfinished.contains(first)))
        })
    }
}

/// `marks` are those of one tick.
fn tick_of<'m>(marks: &[Mark<'m>], is_unfinished: bool) -> Tick<'m> {
    let (instant, latest) = (marks[0].0.tick, marks[marks.len() - 1].1);
    let (mut next, mut due): (Option<SystemTime>, _) = (None, None);
    for (place, seen) in marks {
        if let Some(JobNote::Tick { period, window }) = seen.note {
            // A repair leaves only a done mark, which does not show that the schedule is still in use.
            next = next
                .or_else(|| Some(instant + period.filter(|_| place.role == Some(TickKey::Claim))?));
            due = due.max(window.map(|window| instant + window));
        }
    }
    Tick {
        instant,
        state: state_of(marks),
        by: latest.holder.owner().instance().unwrap_or_default(),
        client: client_of(latest.holder.shared_owner()),
        next,
        due,
        attempted_by: marks
            .iter()
            .find(|(place, seen)| place.role == Some(TickKey::Attempt) && !seen.rests())
            .and_then(|(_, seen)| client_of(seen.holder.shared_owner())),
        // The key of an attempt rests only for the pause after a failure.
        has_failed: is_unfinished
            || marks
                .iter()
                .any(|(place, seen)| place.role == Some(TickKey::Attempt) && seen.rests()),
    }
}

fn state_of(marks: &[Mark<'_>]) -> TickState {
    let is_done = marks.iter().any(|(place, _)| place.role == Some(TickKey::Done));
    if is_done { TickState::Done } else { TickState::Begun }
}

fn is_same_tick((one, _): &Mark<'_>, (other, _): &Mark<'_>) -> bool {
    one.tick == other.tick && one.job == other.job
}

/// Whether a lock with a job's key is held as a run holds it.
fn is_run(lock: &LockReport) -> bool {
    lock.state <= LockState::Held
        && matches!(&lock.holders[..], [only] if only.holder.owner().kind().is_exclusive())
}
