//! Checks that a load which was served before a burst or a stall is served again soon after it.
//!
//! All connections share the capacity of the store, and steady calls on uncontended keys use most of
//! it. A call needs two requests, whether it gets its lock or gives up. If a backlog made calls cost
//! more, that backlog would never end.

use std::rc::Rc;
use std::time::Duration;

use distlock::__simulator::set_world;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey};
use fastrand::Rng;
use tokio::task::spawn_local;

use super::network::{Clock, Network, Surroundings, in_paused_time, pick};

/// Plays the load of `seed`.
///
/// # Errors
///
/// Describes the load, and what went wrong.
pub fn check_recovery(seed: u64) -> Result<(), String> {
    let load = Load::draw(&mut Rng::with_seed(seed));
    let outcome = in_paused_time(async |clock| {
        set_world(Some(Rc::new(Surroundings::new(load.network, clock))));
        load.play(clock).await
    });
    set_world(None);
    outcome.map_err(|failure| format!("recovery with seed {seed}: {failure}\n{load:?}"))
}

#[derive(Clone, Copy, Debug)]
struct Load {
    network: Network,
    clients: usize,
    /// The share of the store's capacity that the steady calls use.
    busy_percent: u64,
    /// How many further calls arrive together, when the stall begins.
    burst: u64,
    wait_ms: u64,
    lease: Duration,
    /// Whether a call drops its guard, instead of awaiting its release.
    drops_guard: bool,
}

impl Load {
    fn draw(rng: &mut Rng) -> Self {
        let (stall_ms, burst_ms) = pick(rng, &[(900, 0), (0, 4_000), (0, 8_000), (900, 4_000)]);
        let network = Network::draw_shared(rng, TROUBLE_AT_MS..TROUBLE_AT_MS + stall_ms);
        // The manual promises no recovery if a connection waits over 100 ms for its turn.
        let most_clients = if network.commit_ms > 10 { 1 } else { 3 };
        Self {
            network,
            clients: pick(rng, &[1, 1, most_clients]),
            busy_percent: pick(rng, &[50, 70, 80]),
            burst: burst_ms / (2 * network.commit_ms),
            wait_ms: pick(rng, &[500, 1_000, 3_000]),
            lease: Duration::from_secs(pick(rng, &[10, 3_600])),
            drops_guard: rng.bool(),
        }
    }

    /// The capacity that one call needs.
    fn call_ms(&self) -> u64 {
        2 * self.network.commit_ms
    }

    /// From when all calls must be served: the spare capacity could have cleared the backlog twice.
    fn recovered_at_ms(&self) -> u64 {
        let backlog_ms = self.network.stall_ms() + self.burst * self.call_ms();
        TROUBLE_AT_MS + self.wait_ms + 2 * backlog_ms * 100 / (100 - self.busy_percent)
    }

    async fn play(self, clock: Clock) -> Result<(), String> {
        let store = MemoryStore::new();
        let builder = || LockClient::builder().memory_store(store.clone());
        let mut clients = Vec::new();
        for _ in 0..self.clients {
            clients.push(builder().connect().await.expect("the store is up"));
        }
        let holder = clients[0].lock(LockKey::literal("held")).acquire().await.expect("it is free");

        let end_ms = self.recovered_at_ms() + JUDGED_FOR_MS;
        let steady = (0..).map(|number| number * self.call_ms() * 100 / self.busy_percent);
        let burst = (0..self.burst).map(|_| TROUBLE_AT_MS);
        let mut arrivals: Vec<_> = steady.take_while(|at| *at < end_ms).chain(burst).collect();
        arrivals.sort_unstable();
        let mut calls = Vec::new();
        for (number, arrival_ms) in arrivals.iter().enumerate() {
            clock.until(*arrival_ms).await;
            calls.push(spawn_local(self.call(clients[number % self.clients].clone(), number)));
        }

        let unharmed_until_ms = TROUBLE_AT_MS - self.wait_ms;
        for (arrival_ms, call) in arrivals.iter().zip(calls) {
            // A backlog is no outage, and the stall is shorter than `response_timeout`.
            let may_time_out = (unharmed_until_ms..self.recovered_at_ms()).contains(arrival_ms);
            if let Err(error) = call.await.expect("no call panics")
                && !(may_time_out && error.kind() == LockErrorKind::Timeout)
            {
                return Err(format!("the call at {arrival_ms} ms failed: {error}"));
            }
        }
        holder.check().map_err(|error| format!("a holder beside the calls failed: {error}"))?;
        clock.until(end_ms + self.wait_ms + JUDGED_FOR_MS).await;
        let left = (0..arrivals.len()).find(|number| store.get(&number.to_string()).is_some());
        left.map_or(Ok(()), |number| Err(format!("call {number} has left its lock behind")))
    }

    async fn call(self, client: LockClient, number: usize) -> Result<(), LockError> {
        let request = client.lock(LockKey::literal(number.to_string())).lease(self.lease);
        let request = request.wait(Duration::from_millis(self.wait_ms));
        if self.drops_guard {
            request.acquire().await.map(drop)
        } else {
            request.run(async |_| ()).await
        }
    }
}

const TROUBLE_AT_MS: u64 = 4_000;

const JUDGED_FOR_MS: u64 = 5_000;
