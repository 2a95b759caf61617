//! One key as this process sees it: the callers that try, hold or await it.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::queue_id::is_same_text;
use super::waiter_queue::{Ticket, WaitError, Waiter, WaiterQueue};
use super::wakers::Wakers;
use crate::backend::StoreError;
use crate::protocol::contender::Contender;
use crate::protocol::offer::{Offer, Turn};
use crate::util::clock::Timestamp;

/// A key that some caller of this process tries, holds or awaits.
#[derive(Clone, Debug, Hash)]
pub(super) struct KeyState {
    /// This process's latest hold.
    hold: Option<HoldRecord>,
    /// How many direct tries are in progress. A new contender waits briefly for their outcome.
    pub(super) trying: u32,
    /// The state needed beyond a single hold or direct try. Boxed, since a process may hold very
    /// many keys and most are uncontended.
    pub(super) contention: Option<Box<Contention>>,
}

/// The waiters of a key, and how this process gets the lock for them.
#[derive(Clone, Debug, Hash)]
pub(super) struct Contention {
    pub(super) waiters: WaiterQueue,
    /// The lock, granted to this process and not yet taken by a waiter.
    pub(super) offer: Option<Offer>,
    pub(super) contender: Option<Box<Contender>>,
    /// Holds before the latest one: a lost hold stays until its loss is noticed.
    earlier_holds: Vec<HoldRecord>,
    /// The owner that was last seen to hold the lock, and when. Errors name it when a caller's time
    /// runs out before the contender has an answer.
    last_seen: Option<(Arc<str>, Timestamp)>,
    /// When the driver next checks this key.
    pub(super) due: Timestamp,
}

#[derive(Clone, Debug, Hash)]
struct HoldRecord {
    owner: Arc<str>,
    turn: Turn,
}

/// Details of a contended key, for an error message.
#[derive(Debug, Default)]
pub(crate) struct ContentionReport {
    pub(crate) owner: Option<Arc<str>>,
    pub(crate) expected_end: Option<Timestamp>,
    /// The error of the contender's last request, if it got no reply.
    pub(crate) trouble: Option<StoreError>,
    pub(crate) held_here: bool,
}

impl Contention {
    fn new() -> Self {
        Self {
            waiters: WaiterQueue::default(),
            offer: None,
            contender: None,
            earlier_holds: Vec::new(),
            last_seen: None,
            due: Timestamp::NEVER,
        }
    }

    fn earlier_hold_of(&self, owner: &str) -> Option<usize> {
        self.earlier_holds.iter().position(|hold| *hold.owner == *owner)
    }

    fn is_idle(&self) -> bool {
        let nothing_there = self.offer.is_none() && self.contender.is_none();
        nothing_there && self.waiters.is_empty() && self.earlier_holds.is_empty()
    }
}

impl KeyState {
    /// A key that one caller tries.
    pub(super) const fn tried() -> Self {
        Self { hold: None, trying: 1, contention: None }
    }

    /// Returns the contention, creating it if needed.
    pub(super) fn contention(&mut self) -> &mut Contention {
        self.contention.get_or_insert_with(|| Box::new(Contention::new()))
    }

    pub(super) fn contender(&mut self) -> Option<&mut Contender> {
        self.contention.as_mut()?.contender.as_deref_mut()
    }

    /// The contender, if it has this `owner`.
    pub(super) fn contender_of(&mut self, owner: &str) -> Option<&mut Contender> {
        self.contender().filter(|contender| **contender.owner() == *owner)
    }

    /// Drops the contention if nothing of it is needed any more.
    pub(super) fn tidy(&mut self) {
        // Keep `last_seen` during a direct try, whose error may name that owner.
        self.contention.take_if(|contention| {
            contention.is_idle()
                && contention.due == Timestamp::NEVER
                && (self.trying == 0 || contention.last_seen.is_none())
        });
    }

    /// Adds a waiter, and has the contender ask early enough for its `wait`.
    pub(super) fn join(
        &mut self,
        ticket: Ticket,
        (lease, since, until): (Duration, Timestamp, Timestamp),
        waker: Option<Waker>,
    ) {
        let contention = self.contention();
        contention.waiters.join(ticket, (lease, since, until), waker);
        if let Some(contender) = &mut contention.contender {
            contender.ask_before(until);
        }
    }

    /// Records that `owner` held the lock at `now`. A local hold is recorded only when it ends,
    /// since `hold` names it until then.
    pub(super) fn note_owner(&mut self, owner: &Arc<str>, now: Timestamp) {
        match &mut self.contention().last_seen {
            Some((seen, at)) if Arc::ptr_eq(seen, owner) => *at = now,
            seen => *seen = Some((Arc::clone(owner), now)),
        }
    }

    pub(super) fn add_hold(&mut self, owner: Arc<str>, turn: Turn) {
        if let Some(earlier) = self.hold.replace(HoldRecord { owner, turn }) {
            self.contention().earlier_holds.push(earlier);
        }
    }

    /// Removes a hold. False if there is none of `owner`.
    pub(super) fn remove_hold(&mut self, owner: &str) -> bool {
        let contention = self.contention.as_deref_mut();
        if self.hold.take_if(|hold| is_same_text(&hold.owner, owner)).is_some() {
            self.hold = contention.and_then(|contention| contention.earlier_holds.pop());
            return true;
        }
        let Some(contention) = contention else { return false };
        let Some(at) = contention.earlier_hold_of(owner) else { return false };
        contention.earlier_holds.remove(at);
        true
    }

    /// The turn of a hold.
    pub(super) fn turn_of(&self, owner: &str) -> Option<Turn> {
        if let Some(hold) = &self.hold
            && is_same_text(&hold.owner, owner)
        {
            return Some(hold.turn);
        }
        let contention = self.contention.as_ref()?;
        Some(contention.earlier_holds[contention.earlier_hold_of(owner)?].turn)
    }

    #[cfg(test)]
    pub(super) fn held_by(&self) -> impl Iterator<Item = &Arc<str>> {
        let earlier = self.contention.iter().flat_map(|it| &it.earlier_holds);
        self.hold.iter().chain(earlier).map(|hold| &hold.owner)
    }

    pub(super) fn is_held(&self) -> bool {
        self.hold.is_some()
    }

    /// Whether nothing is in the store, or on its way there, for any caller of this process.
    pub(super) fn is_quiet(&self) -> bool {
        let at_work = |it: &Contention| it.offer.is_some() || it.contender.is_some();
        self.trying == 0 && !self.is_held() && !self.contention.as_deref().is_some_and(at_work)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_quiet() && self.waiting() == 0
    }

    /// Whether this process has the lock or is waiting for it, so that a single try would fail.
    /// Waiters that are about to leave, or are no longer polled, do not count.
    pub(super) fn is_busy(&self) -> bool {
        let busy = |it: &Contention| it.offer.is_some() || it.waiters.nth_awake(0).is_some();
        self.is_held() || self.contention.as_deref().is_some_and(busy)
    }

    /// How many callers wait.
    pub(super) fn waiting(&self) -> usize {
        self.contention.as_ref().map_or(0, |contention| contention.waiters.len())
    }

    /// When the longest wait began.
    pub(super) fn waiting_since(&self) -> Option<Timestamp> {
        self.contention.as_ref()?.waiters.since()
    }

    /// The waiter that the contender works for: the first awake waiter without an offer.
    pub(super) fn wanted(&self) -> Option<&Waiter> {
        let contention = self.contention.as_ref()?;
        contention.waiters.nth_awake(contention.offer.is_some().into())
    }

    /// When the driver has something to do for the offer, or for the contender if the lock is
    /// `wanted`.
    pub(super) fn next_step(&self, wanted: bool) -> Timestamp {
        let Some(contention) = &self.contention else { return Timestamp::NEVER };
        let next =
            contention.contender.as_ref().map_or(Timestamp::NEVER, |it| it.next_step(wanted));
        match &contention.offer {
            None => next,
            // An offer that nobody can take is given back at once.
            Some(_) if !wanted && contention.waiters.nth_awake(0).is_none() => Timestamp::ZERO,
            Some(offer) => next.min(offer.until()),
        }
    }

    /// The waker of the waiter to whom the lock is offered, if it was not called yet.
    pub(super) fn offered_to(&mut self) -> Option<Waker> {
        let contention = self.contention.as_mut().filter(|it| it.offer.is_some())?;
        contention.waiters.first_awake()?.waker.take()
    }

    /// Refuses all waiters.
    pub(super) fn refuse(&mut self, error: WaitError, wakers: &mut Wakers) {
        if let Some(contention) = &mut self.contention {
            contention.waiters.refuse(error, wakers);
        }
    }

    /// The report for a caller that arrived at `since`.
    pub(super) fn report(&self, since: Timestamp) -> ContentionReport {
        let mut report = ContentionReport::default();
        if let Some(hold) = &self.hold {
            report.owner = Some(Arc::clone(&hold.owner));
            report.held_here = true;
        }
        let Some(contention) = &self.contention else { return report };
        if !report.held_here
            && let Some((owner, at)) = &contention.last_seen
            && *at >= since
        {
            report.owner = Some(Arc::clone(owner));
        }
        let Some(contender) = &contention.contender else { return report };
        if let Some(holder) = contender.holder() {
            report.owner = Some(Arc::clone(&holder.owner));
            report.expected_end = Some(holder.expected_end);
        }
        report.trouble = contender.trouble().cloned();
        report
    }
}
