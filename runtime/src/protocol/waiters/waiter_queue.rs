//! The callers that wait for one key, in the order in which they came.
//!
//! A caller that leaves from the middle leaves a gap, so that nothing is moved for it: ten thousand
//! may be cancelled at once. Gaps at the front are closed at once, all others when there are more
//! gaps than callers.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::task::Waker;
use std::time::Duration;

use super::wakers::Wakers;
use crate::backend::StoreError;
use crate::util::clock::{Timestamp, nanos};

/// A caller's place in the order of this process: a lower one came earlier.
pub(crate) type Ticket = u64;

/// Why a waiter gets no lock.
#[derive(Clone, Debug, Hash)]
pub(crate) enum WaitError {
    /// The waiter did not take its offer in time.
    Missed,
    ShutDown,
    Store(StoreError),
}

/// Waiting callers by ticket, lowest first.
#[derive(Clone, Debug, Default)]
pub(super) struct WaiterQueue {
    waiters: VecDeque<Waiter>,
    gaps: usize,
    /// The error of all refused waiters. One for all of them, since there may be thousands.
    error: Option<Box<WaitError>>,
}

/// One waiting caller. There may be very many of them, so it is kept small.
#[derive(Clone, Debug)]
pub(super) struct Waiter {
    pub(super) ticket: Ticket,
    /// In nanoseconds.
    lease: u64,
    since: Timestamp,
    /// When its `wait` ends.
    pub(super) until: Timestamp,
    /// Taken to wake the waiter, and stored again by its next poll.
    pub(super) waker: Option<Waker>,
    pub(super) state: WaiterState,
}

/// Whether a waiter can take an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum WaiterState {
    /// Takes an offered lock on its next poll.
    Awake,
    /// Missed an offer, and gets no other until it is polled again.
    Asleep,
    /// Gets the queue's error on its next poll.
    Refused,
    /// Has left the queue: this entry is a gap.
    Gone,
}

impl WaiterQueue {
    pub(super) fn len(&self) -> usize {
        self.waiters.len() - self.gaps
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Inserts a waiter in ticket order. It wants `lease`, and waits from `since` to `until`.
    pub(super) fn join(
        &mut self,
        ticket: Ticket,
        (lease, since, until): (Duration, Timestamp, Timestamp),
        waker: Option<Waker>,
    ) {
        let waiters = &mut self.waiters;
        if waiters.len() == waiters.capacity() {
            // Grow by half instead of doubling: with many waiters, the unused capacity matters.
            waiters.reserve_exact((waiters.len() / 2).max(2));
        }
        let lease = nanos(lease);
        let state = WaiterState::Awake;
        let waiter = Waiter { ticket, lease, since, until, waker, state };
        match waiters.back() {
            // A caller that asked the store first has an earlier ticket than those who came
            // meanwhile.
            Some(last) if last.ticket > ticket => {
                self.waiters.insert(self.position(ticket), waiter);
            }
            _ => waiters.push_back(waiter),
        }
    }

    /// Removes a caller. Returns its waker, to be dropped outside of the mutex.
    pub(super) fn leave(&mut self, ticket: Ticket) -> Option<Waker> {
        let waiter = self.get_mut(ticket)?;
        waiter.state = WaiterState::Gone;
        let waker = waiter.waker.take();
        self.gaps += 1;
        self.close_gaps();
        waker
    }

    pub(super) fn get_mut(&mut self, ticket: Ticket) -> Option<&mut Waiter> {
        let at = match self.waiters.front() {
            Some(first) if first.ticket == ticket => 0,
            _ => self.position(ticket),
        };
        self.waiters.get_mut(at).filter(|waiter| waiter.ticket == ticket && !waiter.has_left())
    }

    /// When the longest wait began.
    pub(super) fn since(&self) -> Option<Timestamp> {
        let mut since = Timestamp::NEVER;
        for waiter in &self.waiters {
            if !waiter.has_left() {
                since = since.min(waiter.since);
            }
        }
        (!self.is_empty()).then_some(since)
    }

    /// The waiters that would take an offer.
    pub(super) fn awake(&self) -> impl Iterator<Item = &Waiter> {
        self.waiters.iter().filter(|waiter| waiter.is_awake())
    }

    /// The waiter that would take an offer after `ahead` others.
    pub(super) fn nth_awake(&self, ahead: usize) -> Option<&Waiter> {
        self.waiters.get(self.index_of_awake(ahead)?)
    }

    /// The first waiter that would take an offer.
    pub(super) fn first_awake(&mut self) -> Option<&mut Waiter> {
        self.waiters.get_mut(self.index_of_awake(0)?)
    }

    /// Goes by index: the search nearly always ends at the front, sooner than an iterator is set up.
    fn index_of_awake(&self, mut ahead: usize) -> Option<usize> {
        for at in 0..self.waiters.len() {
            match self.waiters[at].state {
                WaiterState::Awake if ahead == 0 => return Some(at),
                WaiterState::Awake => ahead -= 1,
                WaiterState::Asleep | WaiterState::Refused | WaiterState::Gone => {}
            }
        }
        None
    }

    /// Refuses all waiters with `error`, and moves their wakers to `wakers`.
    pub(super) fn refuse(&mut self, error: WaitError, wakers: &mut Wakers) {
        self.error = Some(error.into());
        for waiter in &mut self.waiters {
            if !waiter.has_left() {
                waiter.state = WaiterState::Refused;
            }
        }
        self.wake_all(wakers);
    }

    /// The error of the refused waiters.
    pub(super) fn error(&self) -> Option<WaitError> {
        self.error.as_deref().cloned()
    }

    /// Moves the wakers of all waiters to `wakers`.
    pub(super) fn wake_all(&mut self, wakers: &mut Wakers) {
        for waiter in &mut self.waiters {
            wakers.wake.add(waiter.waker.take());
        }
    }

    /// The index at which `ticket` is, or belongs.
    fn position(&self, ticket: Ticket) -> usize {
        self.waiters.partition_point(|other| other.ticket < ticket)
    }

    fn close_gaps(&mut self) {
        while self.waiters.front().is_some_and(Waiter::has_left) {
            self.waiters.pop_front();
            self.gaps -= 1;
        }
        if self.gaps > self.len() {
            self.waiters.retain(|waiter| !waiter.has_left());
            self.gaps = 0;
        }
        if self.waiters.is_empty() {
            self.error = None;
        }
        // The space of very many waiters is given back as they leave.
        if self.waiters.capacity() > MANY && self.waiters.len() < self.waiters.capacity() / 4 {
            self.waiters.shrink_to(2 * self.waiters.len());
        }
    }
}

impl Waiter {
    pub(super) fn lease(&self) -> Duration {
        Duration::from_nanos(self.lease)
    }

    fn is_awake(&self) -> bool {
        self.state == WaiterState::Awake
    }

    fn has_left(&self) -> bool {
        self.state == WaiterState::Gone
    }
}

// Gaps make no difference to what happens next.
impl Hash for WaiterQueue {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.len(), &self.error).hash(hasher);
        let present = self.waiters.iter().filter(|waiter| !waiter.has_left());
        present.for_each(|waiter| waiter.hash(hasher));
    }
}

// Only the presence of a waker affects later steps, so its identity and `since` are not hashed.
impl Hash for Waiter {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.ticket, self.lease, self.until, self.waker.is_some(), self.state).hash(hasher);
    }
}

/// Queues up to this capacity never shrink.
const MANY: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(tickets: impl IntoIterator<Item = Ticket>) -> WaiterQueue {
        let mut queue = WaiterQueue::default();
        let times = (Duration::ZERO, Timestamp::ZERO, Timestamp::NEVER);
        tickets.into_iter().for_each(|ticket| queue.join(ticket, times, None));
        queue
    }

    fn tickets(queue: &WaiterQueue) -> Vec<Ticket> {
        queue.awake().map(|waiter| waiter.ticket).collect()
    }

    #[test]
    fn caller_with_an_earlier_ticket_stands_further_ahead() {
        let queue = queue([1, 3, 4, 2, 0]);

        assert_eq!(tickets(&queue), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn caller_that_leaves_is_gone_and_the_others_keep_their_order() {
        let mut queue = queue(0..6);

        for ticket in [3, 0, 1] {
            queue.leave(ticket);
            queue.leave(ticket);
        }

        assert_eq!((tickets(&queue), queue.len()), (vec![2, 4, 5], 3));
        assert!(queue.get_mut(3).is_none() && queue.get_mut(4).is_some());
    }

    #[test]
    fn space_of_many_waiters_is_given_back_when_they_have_left() {
        let mut queue = queue(0..10_000);

        (0..10_000).filter(|ticket| ticket % 100 != 7).for_each(|ticket| drop(queue.leave(ticket)));

        assert_eq!(queue.len(), 100);
        let capacity = queue.waiters.capacity();
        assert!(capacity <= 1_000, "{capacity}");
    }
}
