//! State shared by the queues of all keys: the clock, the driver's schedule, and pending wakers.

use std::time::Duration;

use super::environment::Environment;
use super::key_state::KeyState;
use super::queue_id::QueueId;
use super::wakers::Wakers;
use crate::backend::Lock;
use crate::protocol::contender::{Contender, Leftovers, Pace};
use crate::protocol::offer::HandOff;
use crate::protocol::schedule::Schedule;
use crate::util::clock::Timestamp;

#[derive(Clone, Debug)]
pub(super) struct QueueContext<E> {
    pub(super) environment: E,
    pub(super) pace: Pace,
    pub(super) hand_off: HandOff,
    /// When the driver next checks each queue.
    pub(super) due: Schedule<QueueId>,
    /// Commands for the driver's next step.
    pub(super) commands: Vec<Command>,
    pub(super) wakers: Wakers,
}

/// A command of a contender, for the driver to carry out.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Command {
    Confirm {
        lock: Lock,
        lease: Duration,
    },
    Contend {
        lock: Lock,
        lease: Duration,
    },
    /// The contender's owner is given up: release what it may have in the store.
    GiveUp {
        lock: Lock,
        lease: Duration,
        leftovers: Leftovers,
    },
}

/// Whether a key is still needed after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum KeyUse {
    /// No caller of this process tries, holds or awaits it: forget it.
    Idle,
    Needed,
}

impl<E: Environment> QueueContext<E> {
    pub(super) fn new(environment: E, pace: Pace, hand_off: HandOff) -> Self {
        let (due, commands, wakers) = (Schedule::new(), Vec::new(), Wakers::default());
        Self { environment, pace, hand_off, due, commands, wakers }
    }

    /// Call this after each change of a key. Creates a contender if a waiter needs one, and
    /// schedules the driver's next check.
    pub(super) fn settle(&mut self, queue: &QueueId, state: &mut KeyState) -> KeyUse {
        let wanted = state.wanted().is_some();
        // A caller with its own queue gets its contender in `queue_up`, under the queue's owner.
        if wanted && queue.owner.is_none() && state.contention().contender.is_none() {
            let owner = self.environment.new_owner();
            let start_at = if state.trying > 0 {
                // The direct try should finish soon, unless its caller is no longer polled.
                self.environment.now() + PATIENCE_WITH_A_TRY
            } else if state.is_held() {
                // The hold is likely passed on before the store could answer.
                self.environment.now() + PATIENCE
            } else {
                Timestamp::ZERO
            };
            let contender = Contender::new(owner, start_at, self.pace);
            state.contention().contender = Some(contender.into());
        }
        if !wanted && state.is_idle() {
            self.schedule(queue, state, Timestamp::NEVER);
            return KeyUse::Idle;
        }
        let at = state.next_step(wanted);
        self.schedule(queue, state, at);
        state.tidy();
        KeyUse::Needed
    }

    /// Schedules a check of the queue for `at`; `NEVER` cancels it. An earlier check is kept, and
    /// reschedules itself, so that a busy key does not move in the schedule with every change.
    pub(super) fn schedule(&mut self, queue: &QueueId, state: &mut KeyState, at: Timestamp) {
        // Without contention nothing is due, nor will it be.
        let Some(contention) = &mut state.contention else { return };
        let moves = at < contention.due || at == Timestamp::NEVER;
        if moves && at != contention.due {
            self.due.set(&mut contention.due, queue.clone(), at);
        }
    }
}

impl KeyUse {
    pub(super) fn is_idle(self) -> bool {
        self == Self::Idle
    }
}

/// How long a new contender waits for a local hold to be passed on before it asks the store.
const PATIENCE: Duration = Duration::from_millis(1);

/// How long a new contender waits for a local direct try: a round trip on a typical network.
pub(super) const PATIENCE_WITH_A_TRY: Duration = Duration::from_millis(50);
