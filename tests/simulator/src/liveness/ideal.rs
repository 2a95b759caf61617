//! Predicts when each call gets its lock, if acquires are served in their order of arrival.
//!
//! No call gives up here, and none is skipped. The store's capacity is set by its commit time, and by
//! its limit on acquires in flight. Releases go ahead of all acquires, and the further keys of a call
//! go ahead of the calls that have not been sent.

use std::cell::Cell;
use std::rc::Rc;

use futures_util::future::{join, join_all};
use tokio::sync::{Mutex, Semaphore};

use super::network::{Clock, Network, in_paused_time};
use super::workload::{CLIENTS, Call, Workload};

/// One `LockClient`'s connection, on which the server commits one write after the other.
struct Connection {
    network: Network,
    clock: Clock,
    /// New calls queue here, so that only one of them at a time competes with further keys for
    /// `in_flight`. tokio's mutex and semaphore are both fair.
    new_calls: Mutex<()>,
    in_flight: Semaphore,
    /// The acquires that have reached the server queue here, where releases pass them.
    arrived: Mutex<()>,
    busy_until_ms: Cell<u64>,
}

#[derive(Clone, Copy)]
enum Write {
    Acquire,
    Release,
}

/// For each call, the shortest `wait` with which real `LockClient`s must serve it, in milliseconds.
pub(super) fn sufficient_waits(workload: &Workload) -> Vec<u64> {
    in_paused_time(async |clock| {
        let connections = [(); CLIENTS].map(|()| Rc::new(Connection::new(workload.network, clock)));
        workload.play(clock, |call| Rc::clone(&connections[call.client]).play(call)).await
    })
}

impl Connection {
    fn new(network: Network, clock: Clock) -> Self {
        let limit = network.limit.map_or(Semaphore::MAX_PERMITS, |limit| limit as usize);
        Self {
            network,
            clock,
            new_calls: Mutex::new(()),
            in_flight: Semaphore::new(limit),
            arrived: Mutex::new(()),
            busy_until_ms: Cell::new(0),
        }
    }

    /// Takes, holds and releases the keys of `call`. Returns the `wait` that suffices for it.
    async fn play(self: Rc<Self>, call: Call) -> u64 {
        let clock = self.clock;
        let turn = self.new_calls.lock().await;
        let permit = self.in_flight.acquire().await;
        drop(turn);
        self.write(Write::Acquire).await;
        drop(permit);
        let further_key = async |_| {
            let _permit = self.in_flight.acquire().await;
            self.write(Write::Acquire).await;
        };
        join_all((1..call.keys).map(further_key)).await;

        let sufficient_ms = self.with_slack(clock.now_ms() - call.arrival_ms);
        let release = || join_all((0..call.keys).map(|_| self.write(Write::Release)));
        if call.wait_ms > 0 && call.wait_ms < sufficient_ms {
            // The real call may time out with its acquire in flight. It then releases immediately, and
            // the driver repeats that release. Both delay the calls that still wait.
            join(release(), release()).await;
        } else {
            clock.until(clock.now_ms() + call.hold_ms).await;
            release().await;
        }
        sufficient_ms
    }

    /// Adds a margin to the predicted time. The prediction includes a stall of the network already, but
    /// the margin adds it again: the library takes the stalled reply as its estimate for the next, and
    /// so skips callers that would have been served in time.
    fn with_slack(&self, predicted_ms: u64) -> u64 {
        predicted_ms * 3 / 2 + 2 * self.network.longest_trip_ms() + self.network.stall_ms() + 50
    }

    /// Sends one request, and waits for its commit and its reply.
    async fn write(&self, write: Write) {
        let Self { network, clock, busy_until_ms, .. } = self;
        clock.until(network.arrival_ms(clock.now_ms())).await;
        let turn = match write {
            Write::Acquire => Some(self.arrived.lock().await),
            Write::Release => None,
        };
        let committed_ms = busy_until_ms.get().max(clock.now_ms()) + network.commit_ms;
        busy_until_ms.set(committed_ms);
        clock.until(committed_ms).await;
        drop(turn);
        clock.until(network.arrival_ms(committed_ms)).await;
    }
}
