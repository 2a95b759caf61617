//! The driver's side of `Waiters`: handles replies and messages from the store, and issues
//! commands.

use std::sync::Arc;
use std::time::Duration;

use super::Waiters;
use super::context::{Command, QueueContext};
use super::environment::Environment;
use super::key_state::KeyState;
use super::queue_id::QueueId;
use super::waiter_queue::{WaitError, Waiter, WaiterState};
use crate::backend::{Contended, Lock, Renewed, StoreResult};
use crate::protocol::contender::{Contender, Leftovers, Step};
use crate::protocol::hold::Granted;
use crate::protocol::offer::{Offer, Turn};
use crate::util::clock::Timestamp;

impl<E: Environment> Waiters<E> {
    /// Sets whether the store announces grants. This is known once the first contender has opened
    /// the driver's channel.
    pub(crate) fn set_announced(&mut self, announced: bool) {
        self.context.pace.announced = announced;
        for state in self.keys.values_mut() {
            if let Some(contender) = state.contender() {
                contender.set_announced(announced);
            }
        }
    }

    /// Handles a message or reply that the lock was granted to `owner` for a claim.
    pub(crate) fn granted(&mut self, key: &str, owner: &str) {
        self.tell(key, owner, &|contender, _| contender.announced());
    }

    /// The store says that the contender before `owner` has the lock for `claim`.
    pub(crate) fn next_in_line(&mut self, key: &str, owner: &str, claim: Duration) {
        self.tell(key, owner, &|contender, now| contender.next_in_line(claim, now));
    }

    /// Makes all contenders retry soon, because messages may have been missed.
    pub(crate) fn interrupted(&mut self) {
        let (now, context) = (self.context.environment.now(), &mut self.context);
        for (queue, state) in &mut self.keys {
            if let Some(contender) = state.contender() {
                contender.interrupted(now, context.environment.roll());
                context.schedule(queue, state, Timestamp::ZERO);
            }
        }
    }

    /// Handles the outcome of a [`Command::Contend`].
    pub(crate) fn contended(
        &mut self,
        lock: &Lock,
        reply: StoreResult<Contended>,
        granted: Granted,
    ) {
        self.answered(lock, Reply::Contended(reply), granted);
    }

    /// Handles the outcome of a [`Command::Confirm`].
    pub(crate) fn confirmed(&mut self, lock: &Lock, reply: StoreResult<Renewed>, granted: Granted) {
        self.answered(lock, Reply::Confirmed(reply), granted);
    }

    /// Collects the commands that are due at `now`.
    pub(crate) fn step(&mut self, now: Timestamp, commands: &mut Vec<Command>) {
        commands.append(&mut self.context.commands);
        while let Some(queue) = self.context.due.pop(now) {
            let Some(state) = self.keys.get_mut(&queue) else { continue };
            state.contention().due = Timestamp::NEVER;
            match self.context.step(&queue, state, now, commands) {
                StepResult::Changed if self.context.settle(&queue, state).is_idle() => {
                    self.keys.remove(&queue);
                }
                StepResult::Changed => {}
                StepResult::Scheduled => state.tidy(),
            }
        }
    }

    /// Makes the contenders retry after the driver died and their replies were lost.
    pub(crate) fn restart(&mut self) {
        let now = self.context.environment.now();
        for (queue, state) in &mut self.keys {
            let Some(contention) = &mut state.contention else { continue };
            // The next caller that is polled starts another driver.
            contention.waiters.wake_all(&mut self.context.wakers);
            if let Some(contender) = &mut contention.contender {
                contender.abandoned(now);
                self.context.schedule(queue, state, Timestamp::ZERO);
            }
        }
    }

    fn tell(&mut self, key: &str, owner: &str, event: &dyn Fn(&mut Contender, Timestamp)) {
        let queue = QueueId::of(&Lock::new(key.into(), owner.into()));
        self.change(&queue, |state, context| {
            // Ignore events for an owner that was given up: its release is already pending.
            if let Some(contender) = state.contender_of(owner) {
                event(contender, context.environment.now());
            }
        });
    }

    fn answered(&mut self, lock: &Lock, reply: Reply, granted: Granted) {
        self.change(&QueueId::of(lock), |state, context| {
            let (now, chance) = (context.environment.now(), context.environment.roll());
            let Some(contention) = &mut state.contention else { return };
            let contender = contention.contender.as_mut();
            let Some(contender) = contender.filter(|contender| *contender.owner() == lock.owner)
            else {
                return;
            };
            let outcome = match reply {
                Reply::Contended(reply) => contender.contended(reply, granted, now, chance),
                Reply::Confirmed(reply) => contender.confirmed(reply, granted, now, chance),
            };
            match outcome {
                Ok(None) => {
                    for waiter in contention.waiters.awake() {
                        contender.ask_before(waiter.until);
                    }
                }
                Ok(Some(granted)) => {
                    contention.contender = None;
                    context.offer(lock, state, granted, now);
                }
                Err(error) => state.refuse(WaitError::Store(error), &mut context.wakers),
            }
            context.wakers.wake.add(state.offered_to());
        });
    }
}

/// The store's reply to a contender's `Command`.
enum Reply {
    Contended(StoreResult<Contended>),
    Confirmed(StoreResult<Renewed>),
}

/// The result of the driver's step for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StepResult {
    /// The contender or the offer is gone, so the key must be settled again.
    Changed,
    /// The driver's next check is scheduled.
    Scheduled,
}

impl<E: Environment> QueueContext<E> {
    /// Offers a grant to the waiters.
    ///
    /// Replies may be late, so if there is an offer already, the grant with the later deadline
    /// wins. The other grant is released, in case it is still in the store.
    fn offer(&mut self, lock: &Lock, state: &mut KeyState, granted: Granted, now: Timestamp) {
        let (owner, turn) = (Arc::clone(&lock.owner), Turn::begin_awaited(now));
        let mut spare = Some(Offer::new(owner, granted, turn, now, self.pace.claim));
        let known = state.contention().offer.as_ref();
        if known.is_none_or(|offer| offer.granted.deadline() <= granted.deadline()) {
            state.note_owner(&lock.owner, now);
            std::mem::swap(&mut state.contention().offer, &mut spare);
        }
        if let Some(spare) = spare {
            self.commands.push(spare.give_back(&lock.key, now));
        }
    }

    /// Advances a queue's offer and contender at `now`.
    fn step(
        &mut self,
        queue: &QueueId,
        state: &mut KeyState,
        now: Timestamp,
        commands: &mut Vec<Command>,
    ) -> StepResult {
        let Some(mut until) = self.step_offer(queue, state, now, commands) else {
            return StepResult::Changed;
        };
        let wanted = state.wanted().map(Waiter::lease);
        let contention = state.contention();
        if let Some(contender) = &mut contention.contender {
            let (key, owner) = (Arc::clone(&queue.key), Arc::clone(contender.owner()));
            let lock = Lock::new(key, owner);
            match contender.step(now, wanted) {
                Step::Contend(lease) => commands.push(Command::Contend { lock, lease }),
                Step::Confirm(lease) => commands.push(Command::Confirm { lock, lease }),
                Step::GiveUp(leftovers) => {
                    let lease = contender.lease();
                    contention.contender = None;
                    commands.push(Command::GiveUp { lock, lease, leftovers });
                    return StepResult::Changed;
                }
                Step::Wait(contender_until) => until = until.min(contender_until),
            }
        }
        self.schedule(queue, state, until);
        StepResult::Scheduled
    }

    /// Offers the lock to the next waiter if the first did not take it in time. Returns when the
    /// offer expires, or `None` if the lock was given back.
    fn step_offer(
        &mut self,
        queue: &QueueId,
        state: &mut KeyState,
        now: Timestamp,
        commands: &mut Vec<Command>,
    ) -> Option<Timestamp> {
        let contention = state.contention();
        let Some(offer) = &mut contention.offer else { return Some(Timestamp::NEVER) };
        if let Some(waiter) = contention.waiters.first_awake() {
            if offer.stands(now) {
                return Some(offer.until());
            }
            if queue.owner.is_some() {
                // The owner cannot be used again: the caller begins anew.
                contention.waiters.refuse(WaitError::Missed, &mut self.wakers);
            } else {
                waiter.state = WaiterState::Asleep;
                // The waiter may have been polled just after the offer expired. Wake it, so that
                // its next poll makes it `Awake` again.
                self.wakers.wake.add(waiter.waker.take());
            }
        }
        let renewed = offer.renew(now, self.pace.claim);
        let until = offer.until();
        if renewed && contention.waiters.first_awake().is_some() {
            self.wakers.wake.add(state.offered_to());
            return Some(until);
        }
        if let Some(offer) = contention.offer.take() {
            commands.push(offer.give_back(&queue.key, now));
        }
        None
    }
}

impl Offer {
    /// The command that releases a lock which no waiter takes.
    fn give_back(self, key: &Arc<str>, now: Timestamp) -> Command {
        let lock = Lock::new(Arc::clone(key), self.owner);
        let leftovers = Leftovers::of(self.granted, now);
        Command::GiveUp { lock, lease: self.granted.lease(), leftovers }
    }
}
