//! Bounds the acquires in flight on a channel, for stores that commit each to a disk.
//!
//! A request that was sent cannot be recalled or passed. So the excess waits here, where a caller
//! who leaves costs nothing, and where releases, renewals and the tokens of holders pass it.
//!
//! * **A reply frees its slot and all earlier ones**, since a store works in order. So a caller who
//!   leaves frees nothing, and one that is not polled, or waits for a locked row, blocks nobody. If
//!   no caller reports a reply, a read is sent to get one.
//! * **Callers are served in order, until the first has too little time left for a reply.** From
//!   then until the queue is empty it is *behind*, and those go first who can expect a reply
//!   within half of their wait. Otherwise each slot would go to a caller about to leave.
//! * **Nobody is refused.** Those who were passed over get the slots that nobody else wants.

use std::collections::VecDeque;
use std::mem;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::util::mutex::Mutex;
use crate::util::task;

#[cfg(test)]
mod tests;

/// The slots of one channel.
#[derive(Clone, Debug)]
pub(crate) struct Slots(Arc<Mutex<State>>);

/// The right to send one acquire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    number: u64,
    /// How many were taken at that time, with this one.
    in_flight: u32,
    taken_at: Instant,
}

/// How a caller waits for a slot.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Turn {
    /// In order, for this time at most.
    Within(Duration),
    /// In order, however long that takes.
    Unlimited,
    /// Ahead of the others: its call has other keys already, which are wasted if it fails.
    First,
}

/// Invariant: while a caller waits, no slot is free, and there is a [`Prober`].
#[derive(Debug)]
struct State {
    bounds: RangeInclusive<u32>,
    limit: u32,
    /// The number of the last slot that was taken, and of the last that was freed.
    taken: u64,
    freed: u64,
    last_trip: Duration,
    fastest_trip: Duration,
    waiting: VecDeque<Waiter>,
    passed_over: VecDeque<Waiter>,
    is_behind: bool,
    has_prober: bool,
    /// How many callers have left without a slot since the last report.
    unserved: u64,
    next_report: Instant,
}

#[derive(Debug)]
struct Waiter {
    since: Instant,
    wait: Duration,
    slot: oneshot::Sender<Slot>,
}

/// The task that gets a reply if all slots are taken and none is reported.
struct Prober {
    slots: Slots,
    is_done: bool,
}

impl Slots {
    /// Within `bounds`, there are as many slots as keep the store busy for [`BACKLOG`].
    #[allow(dead_code, reason = "the stores that need it are optional")]
    pub(crate) fn new(bounds: RangeInclusive<u32>) -> Self {
        Self(Arc::new(Mutex::new(State {
            limit: *bounds.end(),
            bounds,
            taken: 0,
            freed: 0,
            last_trip: Duration::ZERO,
            fastest_trip: Duration::MAX,
            waiting: VecDeque::new(),
            passed_over: VecDeque::new(),
            is_behind: false,
            has_prober: false,
            unserved: 0,
            next_report: Instant::now(),
        })))
    }

    pub(crate) fn try_take(&self) -> Option<Slot> {
        let mut state = self.0.lock();
        state.has_room().then(|| state.take())
    }

    /// Waits for a slot. `probe` makes a request on the channel that changes nothing. Returns `None`
    /// if the runtime has shut down.
    pub(crate) async fn take<F: Future + Send + 'static>(
        &self,
        turn: Turn,
        probe: impl Fn() -> F + Send + Sync + 'static,
    ) -> Option<Slot> {
        let (slot, granted) = oneshot::channel();
        let has_prober = {
            let mut state = self.0.lock();
            if state.has_room() {
                return Some(state.take());
            }
            let waiter = Waiter { since: Instant::now(), wait: Duration::MAX, slot };
            match turn {
                Turn::Within(wait) => state.waiting.push_back(Waiter { wait, ..waiter }),
                Turn::Unlimited => state.waiting.push_back(waiter),
                Turn::First => state.waiting.push_front(waiter),
            }
            mem::replace(&mut state.has_prober, true)
        };
        if !has_prober {
            task::spawn(Prober { slots: self.clone(), is_done: false }.run(probe));
        }
        granted.await.ok()
    }

    /// Frees `slot`, whose request has ended, and all earlier ones.
    pub(crate) fn free(&self, slot: Slot) {
        let mut state = self.0.lock();
        if slot.number <= state.freed {
            return;
        }
        let now = Instant::now();
        state.freed = slot.number;
        state.adapt(slot.in_flight, now - slot.taken_at);
        let mut served = Vec::new();
        while state.has_room()
            && let Some(waiter) = state.next(now)
        {
            served.push((waiter, state.take()));
        }
        if state.taken == state.freed {
            state.start_over();
        }
        // Wakers run outside the mutex.
        drop(state);
        for (waiter, slot) in served {
            // If the caller has just left, a later reply frees its slot.
            let _ = waiter.slot.send(slot);
        }
    }

    /// How many callers have left without a slot, if it is time to log that.
    pub(crate) fn take_unserved(&self) -> Option<u64> {
        let mut state = self.0.lock();
        (state.unserved > 0 && state.next_report <= Instant::now()).then(|| {
            state.next_report = Instant::now() + REPORT_EVERY;
            mem::take(&mut state.unserved)
        })
    }
}

impl State {
    fn has_room(&self) -> bool {
        self.taken - self.freed < u64::from(self.limit)
    }

    fn take(&mut self) -> Slot {
        self.taken += 1;
        self.last_slot()
    }

    fn last_slot(&self) -> Slot {
        let in_flight = (self.taken - self.freed) as u32;
        Slot { number: self.taken, in_flight, taken_at: Instant::now() }
    }

    /// Sets the limit by the `trip` of a request that was one of so many `in_flight`.
    fn adapt(&mut self, in_flight: u32, trip: Duration) {
        self.last_trip = trip;
        self.fastest_trip = self.fastest_trip.min(trip);
        // Distance is no backlog. It counts twice, as a request may wait for the batch before it.
        let backlog = trip.saturating_sub(2 * self.fastest_trip).max(Duration::from_nanos(1));
        let fitting = (BACKLOG * in_flight).div_duration_f64(backlog) as u32;
        // It grows by steps: where replies come in bunches, one quick trip proves little.
        self.set_limit(fitting.min(self.limit + 1));
    }

    /// Sets the limit of an idle channel. A burst is sent before any reply can lower it, so it starts
    /// low, unless the store is so distant that two round trips to let it grow cost a [`BACKLOG`].
    fn start_over(&mut self) {
        let share = (2 * self.fastest_trip).div_duration_f64(BACKLOG).max(0.25);
        self.set_limit((f64::from(*self.bounds.end()) * share) as u32);
    }

    fn set_limit(&mut self, limit: u32) {
        self.limit = limit.clamp(*self.bounds.start(), *self.bounds.end());
    }

    /// Takes the waiter that gets the next slot out of the queue.
    fn next(&mut self, now: Instant) -> Option<Waiter> {
        while self.passed_over.front().is_some_and(|oldest| oldest.has_left(now)) {
            self.passed_over.pop_front();
            self.unserved += 1;
        }
        while let Some(first) = self.waiting.pop_front() {
            let answered_after = now - first.since + self.last_trip;
            self.is_behind |= answered_after > first.wait;
            if first.has_left(now) {
                self.unserved += 1;
            } else if self.is_behind && answered_after > first.wait / 2 {
                self.passed_over.push_back(first);
            } else {
                return Some(first);
            }
        }
        while let Some(newest) = self.passed_over.pop_back() {
            if !newest.has_left(now) {
                return Some(newest);
            }
            self.unserved += 1;
        }
        self.is_behind = false;
        None
    }
}

impl Waiter {
    fn has_left(&self, now: Instant) -> bool {
        self.slot.is_closed() || now - self.since >= self.wait
    }
}

impl Prober {
    async fn run<F: Future>(mut self, probe: impl Fn() -> F) {
        loop {
            let freed = self.slots.0.lock().freed;
            sleep(PROBE_AFTER).await;
            let stuck = {
                let mut state = self.slots.0.lock();
                if state.has_room() {
                    (state.has_prober, self.is_done) = (false, true);
                    return;
                }
                (state.freed == freed).then(|| state.last_slot())
            };
            if let Some(last) = stuck {
                // A failure frees the slots too: the waiters then find out about it themselves.
                probe().await;
                self.slots.free(last);
            }
        }
    }
}

impl Drop for Prober {
    /// If the runtime shuts down, no reply comes any more.
    fn drop(&mut self) {
        if !self.is_done {
            let mut state = self.slots.0.lock();
            state.has_prober = false;
            let given_up = [mem::take(&mut state.waiting), mem::take(&mut state.passed_over)];
            drop(state);
            drop(given_up);
        }
    }
}

/// For about how long a request may wait behind those in flight.
const BACKLOG: Duration = Duration::from_millis(100);

/// Longer than a busy runtime takes to run the callers that have got a slot or a reply.
const PROBE_AFTER: Duration = Duration::from_millis(20);

const REPORT_EVERY: Duration = Duration::from_secs(60);
