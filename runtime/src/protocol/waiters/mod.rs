//! The callers of this process that wait for a lock, per key in the order in which they came.
//!
//! A key has an entry only while a local caller tries, holds or awaits it. The first caller asks
//! the store directly. Callers that arrive while the key is busy queue here without a command, and
//! one contender asks the store for all of them. Callers of a lock with several holders do not
//! share a queue ([`QueueId`]). This file is the callers' side; `store_side` is the driver's.

use std::collections::{HashMap, hash_map};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use self::context::QueueContext;
use self::key_state::KeyState;
use self::waiter_queue::WaiterState;
use super::contender::{Contender, Pace};
use super::hold::Granted;
use super::offer::{HandOff, Offer, Turn};
use crate::backend::{Lock, StoreError};
use crate::util::clock::Timestamp;
use crate::util::ids::NumbersByText;

mod context;
mod environment;
mod key_state;
mod queue_id;
#[cfg(test)]
mod snapshot;
mod store_side;
#[cfg(test)]
mod tests;
mod waiter_queue;
mod wakers;

pub(crate) use self::context::Command;
pub(crate) use self::environment::{Environment, Process};
pub(crate) use self::key_state::ContentionReport;
pub(crate) use self::queue_id::QueueId;
pub(crate) use self::waiter_queue::{Ticket, WaitError};
pub(crate) use self::wakers::Wakers;

/// All keys that callers of this process try, hold or await.
#[derive(Clone, Debug)]
pub(crate) struct Waiters<E = Process> {
    /// A call looks up its key several times, so the hasher is a fast one. Its seed is random, so
    /// that outsiders who choose keys cannot make them collide.
    keys: HashMap<QueueId, KeyState, foldhash::fast::RandomState>,
    /// How many callers wait in queues of their own, by key.
    waiting_alone: NumbersByText,
    context: QueueContext<E>,
    next_ticket: Ticket,
}

/// The settings of a new caller.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitSettings {
    pub(crate) now: Timestamp,
    pub(crate) lease: Duration,
    /// When the caller's `wait` ends. `None` if it does not wait.
    pub(crate) until: Option<Timestamp>,
    pub(crate) max_waiters: usize,
}

/// The result of `Waiters::enter`.
#[derive(Debug)]
pub(crate) enum Admission {
    /// The key is busy in this process, and the caller does not wait.
    Busy,
    /// The queue already has `max_waiters` waiters.
    Full,
    /// The caller asks the store directly.
    Try(Ticket),
    /// The caller waits. It keeps this `QueueId`, so that all waiters share one copy of the key.
    Wait(Ticket, QueueId),
}

impl<E: Environment> Waiters<E> {
    pub(crate) fn new(environment: E, pace: Pace, hand_off: HandOff) -> Self {
        Self {
            keys: HashMap::default(),
            waiting_alone: HashMap::default(),
            context: QueueContext::new(environment, pace, hand_off),
            next_ticket: 0,
        }
    }

    /// Registers a caller for `queue`. If it has to wait, `waker` is called when it should poll.
    pub(crate) fn enter(
        &mut self,
        queue: &QueueId,
        settings: WaitSettings,
        waker: &Waker,
    ) -> Admission {
        let ticket = self.next_ticket;
        let known;
        let state = match self.keys.entry(queue.clone()) {
            hash_map::Entry::Occupied(entry) => {
                known = entry.key().clone();
                entry.into_mut()
            }
            hash_map::Entry::Vacant(entry) => {
                entry.insert(KeyState::tried());
                self.next_ticket += 1;
                return Admission::Try(ticket);
            }
        };
        let Some(until) = settings.until else {
            if state.is_busy() {
                return Admission::Busy;
            }
            // Others are registered but none holds the lock, as far as this process knows: ask the
            // store.
            state.trying += 1;
            self.next_ticket += 1;
            return Admission::Try(ticket);
        };
        if state.waiting() >= settings.max_waiters {
            return Admission::Full;
        }
        self.next_ticket += 1;
        state.join(ticket, (settings.lease, settings.now, until), Some(waker.clone()));
        // If the waiters ahead are no longer polled, an open offer goes to this caller.
        self.context.wakers.wake.add(state.offered_to());
        // The key cannot be idle here.
        let _ = self.context.settle(queue, state);
        Admission::Wait(ticket, known)
    }

    /// Turns a caller into a waiter after its direct try. `holder` is the owner that the try found.
    /// If the try got no reply, `unknown` has the time until which it may take effect, and the
    /// error.
    ///
    /// Returns whether the contender adopts `owner`. If not, a contender is already working for
    /// other waiters, and the caller must release any lock that `owner` may have.
    #[must_use]
    pub(crate) fn queue_up(
        &mut self,
        queue: &QueueId,
        ticket: Ticket,
        (lease, until): (Duration, Timestamp),
        owner: Arc<str>,
        (holder, unknown): (Option<Arc<str>>, Option<(Timestamp, StoreError)>),
    ) -> bool {
        if queue.owner.is_some() {
            match self.waiting_alone.get_mut(&*queue.key) {
                Some(waiting) => *waiting += 1,
                None => drop(self.waiting_alone.insert(Arc::clone(&queue.key), 1)),
            }
        }
        let adopted = self.change(queue, |state, context| {
            state.trying -= 1;
            if let Some(holder) = holder {
                state.note_owner(&holder, context.environment.now());
            }
            state.join(ticket, (lease, context.environment.now(), until), None);
            let contention = state.contention();
            let adopted = contention.contender.as_deref().is_none_or(Contender::has_sent_nothing);
            if adopted {
                let pace = context.pace;
                let contender = match unknown {
                    Some((until, trouble)) => Contender::after_unknown(owner, until, pace, trouble),
                    None => Contender::new(owner, Timestamp::ZERO, pace),
                };
                contention.contender = Some(contender.into());
            }
            adopted
        });
        adopted.unwrap_or(false)
    }

    /// Whether the key already has `max_waiters` callers in queues of their own. For an exclusive
    /// lock, [`enter`](Self::enter) checks the limit.
    pub(crate) fn is_full(&self, queue: &QueueId, max_waiters: usize) -> bool {
        queue.owner.is_some()
            && self
                .waiting_alone
                .get(&*queue.key)
                .is_some_and(|waiting| *waiting >= max_waiters as u64)
    }

    /// The direct try of a caller ended; `granted` is the owner and the time if it got the lock.
    pub(crate) fn tried(&mut self, queue: &QueueId, granted: Option<(Arc<str>, Timestamp)>) {
        self.change(queue, |state, _| {
            state.trying -= 1;
            // Drop a contender that was waiting for this try. `settle` creates a new one if needed.
            if let Some(contention) = &mut state.contention {
                contention.contender.take_if(|contender| contender.has_sent_nothing());
            }
            if let Some((owner, now)) = granted {
                state.add_hold(owner, Turn::begin(now));
            }
        });
    }

    /// Records a hold that was obtained by `attach`.
    pub(crate) fn taken_over(&mut self, lock: &Lock) {
        let queue = QueueId::of(lock);
        match self.keys.entry(queue.clone()) {
            hash_map::Entry::Occupied(mut entry) => entry.get_mut().trying += 1,
            hash_map::Entry::Vacant(entry) => drop(entry.insert(KeyState::tried())),
        }
        self.tried(&queue, Some((Arc::clone(&lock.owner), self.context.environment.now())));
    }

    /// Polls for a waiter's lock. On `Ready`, the waiter has left the queue.
    pub(crate) fn poll(
        &mut self,
        queue: &QueueId,
        ticket: Ticket,
        now: Timestamp,
        waker: &Waker,
    ) -> Poll<Result<(Lock, Granted), WaitError>> {
        // A waiter stays in the queue from `enter` until `leave`, or until this returns `Ready`.
        let Some(state) = self.keys.get_mut(queue) else { return Poll::Pending };
        let Some(contention) = &mut state.contention else { return Poll::Pending };
        let Some(waiter) = contention.waiters.get_mut(ticket) else { return Poll::Pending };
        let woke_up = match waiter.state {
            WaiterState::Refused => {
                // Refused waiters always find an error.
                let Some(error) = contention.waiters.error() else { return Poll::Pending };
                self.leave(queue, ticket);
                return Poll::Ready(Err(error));
            }
            WaiterState::Asleep => true,
            WaiterState::Awake | WaiterState::Gone => false,
        };
        waiter.state = WaiterState::Awake;
        let context = &mut self.context;
        let is_first = contention.waiters.first_awake().is_some_and(|first| first.ticket == ticket);
        if let Some(offer) = contention.offer.take_if(|offer| is_first && offer.stands(now)) {
            let Offer { owner, granted, turn, .. } = offer;
            context.wakers.spent.add(contention.waiters.leave(ticket));
            state.add_hold(Arc::clone(&owner), turn);
            // The key cannot be idle here.
            let _ = context.settle(queue, state);
            self.note_departure(queue);
            return Poll::Ready(Ok((Lock::new(Arc::clone(&queue.key), owner), granted)));
        }
        if let Some(waiter) = contention.waiters.get_mut(ticket)
            && !waiter.waker.as_ref().is_some_and(|known| known.will_wake(waker))
        {
            context.wakers.spent.add(waiter.waker.replace(waker.clone()));
        }
        if woke_up {
            // The key cannot be idle here.
            let _ = context.settle(queue, state);
        }
        Poll::Pending
    }

    /// Removes a waiter.
    pub(crate) fn leave(&mut self, queue: &QueueId, ticket: Ticket) {
        self.note_departure(queue);
        self.change(queue, |state, context| {
            let spent = state.contention.as_mut().and_then(|it| it.waiters.leave(ticket));
            context.wakers.spent.add(spent);
            context.wakers.wake.add(state.offered_to());
        });
    }

    /// Updates `waiting_alone` when a waiter leaves `queue`.
    fn note_departure(&mut self, queue: &QueueId) {
        if queue.owner.is_some()
            && let Some(waiting) = self.waiting_alone.get_mut(&*queue.key)
        {
            *waiting -= 1;
            if *waiting == 0 {
                self.waiting_alone.remove(&*queue.key);
            }
        }
    }

    /// Removes a hold that was released or lost. It no longer blocks local callers, even if its
    /// code is still running.
    pub(crate) fn hold_ended(&mut self, lock: &Lock) {
        self.change(&QueueId::of(lock), |state, context| {
            if state.remove_hold(&lock.owner) && !state.is_idle() {
                state.note_owner(&lock.owner, context.environment.now());
            }
        });
    }

    /// Passes the lock of a valid hold to the next local waiter, without a command, if there is
    /// such a waiter and the process's turn is not over.
    ///
    /// If this returns true the lock must not be released: the next hold has the same owner.
    pub(crate) fn pass_on(&mut self, lock: &Lock, granted: Granted, now: Timestamp) -> bool {
        let queue = QueueId::of(lock);
        let Some(state) = self.keys.get_mut(&queue) else { return false };
        let Some(contention) = &mut state.contention else { return false };
        // A renewal never shortens a TTL, so a waiter with a shorter lease gets the lock from the
        // store.
        let next = contention.waiters.first_awake();
        let fits = next.is_some_and(|next| next.lease() >= granted.lease());
        if contention.offer.is_some() || !fits {
            return false;
        }
        let context = &mut self.context;
        let turn = state.turn_of(&lock.owner).and_then(|turn| turn.pass(now, context.hand_off));
        let Some(turn) = turn else { return false };
        let owner = Arc::clone(&lock.owner);
        let offer = Offer::new(owner, granted.passed_on(), turn, now, context.pace.claim);
        if !offer.stands(now) {
            return false;
        }
        state.remove_hold(&lock.owner);
        state.note_owner(&lock.owner, now);
        state.contention().offer = Some(offer);
        context.wakers.wake.add(state.offered_to());
        // The key cannot be idle here.
        let _ = context.settle(&queue, state);
        true
    }

    /// Whether a hold's release may be postponed. It may not if this process had to wait for the
    /// lock, since other processes may be waiting too.
    pub(crate) fn may_postpone_release(&self, lock: &Lock) -> bool {
        let turn = self.keys.get(&QueueId::of(lock)).and_then(|state| state.turn_of(&lock.owner));
        self.context.hand_off.passes > 0 && turn.is_some_and(|turn| !turn.was_awaited())
    }

    /// The driver is about to send a [`Command::Contend`] for `lock`, some time after it was made.
    /// If this returns true nobody waits for the lock any more, and the driver must not send it.
    #[must_use]
    pub(crate) fn withdraw(&mut self, lock: &Lock) -> bool {
        let withdrawn = self.change(&QueueId::of(lock), |state, _| {
            let is_wanted = state.wanted().is_some();
            let contender = state.contender_of(&lock.owner);
            contender.is_none_or(|contender| !is_wanted && contender.withdraw())
        });
        withdrawn.unwrap_or(true)
    }

    /// Refuses all waiters, since the client is shut down.
    pub(crate) fn shut_down(&mut self) {
        for state in self.keys.values_mut() {
            state.refuse(WaitError::ShutDown, &mut self.context.wakers);
        }
    }

    /// Whether nothing is under way in the store, or held there, for any caller.
    pub(crate) fn is_quiet(&self) -> bool {
        self.context.commands.is_empty() && self.keys.values().all(KeyState::is_quiet)
    }

    /// Adds held keys to `held`, including those whose holder has not noticed a loss yet, and keys
    /// with a try, offer or contender to `left`.
    pub(crate) fn unsettled(&self, held: &mut Vec<Arc<str>>, left: &mut Vec<Arc<str>>) {
        for (queue, state) in &self.keys {
            if state.is_held() {
                held.push(Arc::clone(&queue.key));
            } else if !state.is_quiet() {
                left.push(Arc::clone(&queue.key));
            }
        }
    }

    /// The key of each queue with waiters, with their number and the start of the longest wait. A
    /// key may appear several times.
    pub(crate) fn awaited(&self) -> Vec<(Arc<str>, usize, Timestamp)> {
        let mut awaited = Vec::new();
        for (queue, state) in &self.keys {
            if let Some(since) = state.waiting_since() {
                awaited.push((Arc::clone(&queue.key), state.waiting(), since));
            }
        }
        awaited
    }

    /// The report for a caller that arrived at `since`.
    pub(crate) fn report(&self, queue: &QueueId, since: Timestamp) -> ContentionReport {
        self.keys.get(queue).map(|state| state.report(since)).unwrap_or_default()
    }

    pub(crate) fn next_due(&self) -> Timestamp {
        let QueueContext { due, commands, .. } = &self.context;
        if commands.is_empty() { due.next() } else { Timestamp::ZERO }
    }

    /// The wakers to call once the mutex is unlocked, if there are any.
    pub(crate) fn take_wakers(&mut self) -> Option<Wakers> {
        self.context.wakers.take()
    }

    /// Changes the state of a queue, if it exists, and removes the queue if it is idle afterwards.
    fn change<R>(
        &mut self,
        queue: &QueueId,
        change: impl FnOnce(&mut KeyState, &mut QueueContext<E>) -> R,
    ) -> Option<R> {
        let state = self.keys.get_mut(queue)?;
        let result = change(state, &mut self.context);
        if self.context.settle(queue, state).is_idle() {
            self.keys.remove(queue);
        }
        Some(result)
    }
}
