//! The callers of this process that wait for a lock, per key in the order in which they came.
//!
//! A key is in here while a caller of this process tries, holds or awaits it, and no longer. The
//! first caller asks the store directly; callers that come while the key is busy queue here without
//! a command, and one contender asks the store for all of them. Callers that want a lock which several
//! may hold do not share a queue ([`QueueId`]). This file has what callers do, `store_side` what the
//! store says and what the driver makes of it.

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

/// What a new caller asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitSettings {
    pub(crate) now: Timestamp,
    pub(crate) lease: Duration,
    /// Until when it waits if the lock is not free. `None` if it does not wait.
    pub(crate) until: Option<Timestamp>,
    pub(crate) max_waiters: usize,
}

/// What a new caller does first.
#[derive(Debug)]
pub(crate) enum Admission {
    /// The key is busy in this process, and the caller does not wait.
    Busy,
    /// `max_waiters` are there already.
    Full,
    /// It asks the store itself.
    Try(Ticket),
    /// It waits. With the queue's name, whose text all waiters share.
    Wait(Ticket, QueueId),
}

impl<E: Environment> Waiters<E> {
    pub(crate) fn new(environment: E, claim: Duration, hand_off: HandOff) -> Self {
        let pace = Pace { claim, announced: true };
        Self {
            keys: HashMap::default(),
            waiting_alone: HashMap::default(),
            context: QueueContext::new(environment, pace, hand_off),
            next_ticket: 0,
        }
    }

    /// A caller wants the lock of a `queue`. If it waits, `waker` is called when it is to poll.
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
        // The lock may be on offer to waiters that are not polled any more: then it is this one's.
        self.context.wakers.wake.add(state.offered_to());
        // It is not idle now.
        let _ = self.context.settle(queue, state);
        Admission::Wait(ticket, known)
    }

    /// A caller that tried directly goes on as a waiter. `holder` is the owner that it met, if any;
    /// `unknown` is there if a command for `owner` got no answer, with the time until which it may
    /// take effect.
    ///
    /// Whether the contender goes on with this `owner`. If not, one is at work for other waiters
    /// already, and the caller must release what `owner` may have.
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

    /// Whether so many callers wait for the key of `queue` that no other one may, for a caller that tried
    /// directly. [`enter`](Self::enter) has looked at the others of the same queue.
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
            // A contender that gave the try time begins anew, by what is known now.
            if let Some(contention) = &mut state.contention {
                contention.contender.take_if(|contender| contender.has_sent_nothing());
            }
            if let Some((owner, now)) = granted {
                state.add_hold(owner, Turn::begin(now));
            }
        });
    }

    /// A caller got a lock that was another owner's, without a try for a free one.
    pub(crate) fn taken_over(&mut self, lock: &Lock) {
        let queue = QueueId::of(lock);
        match self.keys.entry(queue.clone()) {
            hash_map::Entry::Occupied(mut entry) => entry.get_mut().trying += 1,
            hash_map::Entry::Vacant(entry) => drop(entry.insert(KeyState::tried())),
        }
        self.tried(&queue, Some((Arc::clone(&lock.owner), self.context.environment.now())));
    }

    /// A waiter looks for its lock. Once this is ready, the caller is no waiter any more.
    pub(crate) fn poll(
        &mut self,
        queue: &QueueId,
        ticket: Ticket,
        now: Timestamp,
        waker: &Waker,
    ) -> Poll<Result<(Lock, Granted), WaitError>> {
        // A waiter is in the queue from `enter` to `leave` or to this function's answer.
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
            // It is not idle now.
            let _ = context.settle(queue, state);
            self.note_departure(queue);
            return Poll::Ready(Ok((Lock { key: Arc::clone(&queue.key), owner }, granted)));
        }
        if let Some(waiter) = contention.waiters.get_mut(ticket)
            && !waiter.waker.as_ref().is_some_and(|known| known.will_wake(waker))
        {
            context.wakers.spent.add(waiter.waker.replace(waker.clone()));
        }
        if woke_up {
            // It is not idle now.
            let _ = context.settle(queue, state);
        }
        Poll::Pending
    }

    /// A waiter goes away.
    pub(crate) fn leave(&mut self, queue: &QueueId, ticket: Ticket) {
        self.note_departure(queue);
        self.change(queue, |state, context| {
            let spent = state.contention.as_mut().and_then(|it| it.waiters.leave(ticket));
            context.wakers.spent.add(spent);
            context.wakers.wake.add(state.offered_to());
        });
    }

    /// A caller waits no more, which had a queue of its own if it is `queue`.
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

    /// A hold of this process was released or lost. Either way it is in nobody's way any more, even
    /// if the code that had it is still at work.
    pub(crate) fn hold_ended(&mut self, lock: &Lock) {
        self.change(&QueueId::of(lock), |state, context| {
            if state.remove_hold(&lock.owner) && !state.is_idle() {
                state.note_owner(&lock.owner, context.environment.now());
            }
        });
    }

    /// A valid hold of this process ends: passes the lock on to the next waiter here, without a
    /// command, if there is one and the process's turn is not over.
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
        let offer = Offer::new(owner, granted, turn, now, context.pace.claim);
        if !offer.stands(now) {
            return false;
        }
        state.remove_hold(&lock.owner);
        state.note_owner(&lock.owner, now);
        state.contention().offer = Some(offer);
        context.wakers.wake.add(state.offered_to());
        // It is not idle now.
        let _ = context.settle(&queue, state);
        true
    }

    /// Whether the release of a hold may be late by a moment. Not if the lock had to be waited for:
    /// then other processes may wait for it, too.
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

    /// Adds the keys whose locks are held to `held`, also by code that has not noticed yet that they are lost, and
    /// those for which something is under way to `left`.
    pub(crate) fn unsettled(&self, held: &mut Vec<Arc<str>>, left: &mut Vec<Arc<str>>) {
        for (queue, state) in &self.keys {
            if state.is_held() {
                held.push(Arc::clone(&queue.key));
            } else if !state.is_quiet() {
                left.push(Arc::clone(&queue.key));
            }
        }
    }

    /// The keys for which callers wait: how many, and since when the first of them. A key may come several times.
    pub(crate) fn awaited(&self) -> Vec<(Arc<str>, usize, Timestamp)> {
        let mut awaited = Vec::new();
        for (queue, state) in &self.keys {
            if let Some(since) = state.waiting_since() {
                awaited.push((Arc::clone(&queue.key), state.waiting(), since));
            }
        }
        awaited
    }

    /// What is known of a lock to a caller that came at `since`.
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

    /// Changes what is known of a queue, if anything is, and forgets it if it is not needed any more.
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
