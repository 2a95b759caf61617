//! The calls that a seed draws.

use fastrand::Rng;
use futures_util::future::try_join_all;
use tokio::task::spawn_local;

use super::network::{Clock, Network, pick};

pub(super) struct Workload {
    pub(super) network: Network,
    pub(super) streams: Vec<Stream>,
    /// In their order of arrival.
    pub(super) calls: Vec<Call>,
}

/// The calls of one locked function: a burst if `gap_ms` is zero, and otherwise steady arrivals.
#[derive(Debug)]
pub(super) struct Stream {
    start_ms: u64,
    gap_ms: u64,
    count: u64,
    /// The calls go to this many `LockClient`s in turn.
    clients: usize,
    keys: u64,
    hold_ms: u64,
    wait: Wait,
    /// The position of one call that has a short `wait` of its own, and that `wait` in milliseconds.
    impatient: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug)]
enum Wait {
    Milliseconds(u64),
    /// Just long enough for this percentage of the stream's calls. A fault shows best in calls that
    /// have little time to spare, and a `wait` drawn at random would rarely produce them.
    EnoughFor(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) stream: usize,
    pub(super) position: u64,
    pub(super) client: usize,
    pub(super) arrival_ms: u64,
    /// How many keys it locks. No other call wants any of them.
    pub(super) keys: u64,
    pub(super) hold_ms: u64,
    pub(super) wait_ms: u64,
}

impl Workload {
    /// Where a stream's `wait` depends on the prediction, it is unlimited until
    /// [`tighten_waits`](Self::tighten_waits).
    pub(super) fn draw(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let network = Network::draw(rng);
        let clients = pick(rng, &[1, 1, 2, CLIENTS]);
        let streams: Vec<_> = (0..rng.u8(2..=3)).map(|_| Stream::draw(rng, clients)).collect();
        let calls = streams.iter().enumerate().flat_map(|(id, stream)| stream.calls(id));
        let mut calls: Vec<_> = calls.collect();
        calls.sort_by_key(|call| call.arrival_ms);
        Self { network, streams, calls }
    }

    /// Spawns a task for each call when it arrives, and returns their results.
    ///
    /// One loop starts them all, so that a burst has the same order in every play. With a timer for
    /// each call, timers that are due together would fire in no fixed order.
    pub(super) async fn play<F>(&self, clock: Clock, task: impl Fn(Call) -> F) -> Vec<F::Output>
    where
        F: Future + 'static,
    {
        let mut tasks = Vec::new();
        for call in &self.calls {
            clock.until(call.arrival_ms).await;
            tasks.push(spawn_local(task(*call)));
        }
        try_join_all(tasks).await.expect("no call panics")
    }

    /// Sets the waits that depend on the prediction. `sufficient` has a `wait` for each call.
    pub(super) fn tighten_waits(&mut self, sufficient: &[u64]) {
        for (id, stream) in self.streams.iter().enumerate() {
            let Wait::EnoughFor(percent) = stream.wait else { continue };
            let own = self.calls.iter().zip(sufficient).filter(|(call, _)| call.stream == id);
            let mut waits: Vec<_> = own.map(|(_, wait)| *wait).collect();
            waits.sort_unstable();
            let wait_ms = waits[(waits.len() - 1) * percent / 100];
            for call in self.calls.iter_mut().filter(|call| call.stream == id) {
                call.wait_ms = stream.wait_ms(call.position).unwrap_or(wait_ms);
            }
        }
    }
}

impl Stream {
    fn draw(rng: &mut Rng, clients: usize) -> Self {
        let gap_ms = pick(rng, &[0, 0, 15, 25, 50]);
        let count = STEADY_FOR_MS.checked_div(gap_ms).unwrap_or_else(|| pick(rng, &[10, 80, 150]));
        Self {
            start_ms: if rng.bool() { 0 } else { rng.u64(..700) },
            gap_ms,
            count,
            clients: if rng.bool() { 1 } else { clients },
            keys: pick(rng, &[1, 1, 1, 1, 1, 3]),
            hold_ms: pick(rng, &[1, 20, 5_000]),
            wait: match rng.u8(..4) {
                0 => Wait::Milliseconds(pick(rng, &[0, 5, 100, 500, 3_000])),
                1 => Wait::EnoughFor(75),
                _ => Wait::EnoughFor(100),
            },
            impatient: (rng.u8(..3) == 0).then(|| (rng.u64(..count), pick(rng, &[5, 100]))),
        }
    }

    fn calls(&self, id: usize) -> impl Iterator<Item = Call> {
        (0..self.count).map(move |position| Call {
            stream: id,
            position,
            client: position as usize % self.clients,
            arrival_ms: self.start_ms + position * self.gap_ms,
            keys: self.keys,
            hold_ms: self.hold_ms,
            wait_ms: self.wait_ms(position).unwrap_or(u64::MAX),
        })
    }

    /// The `wait` of the call at `position`, unless that depends on the prediction.
    fn wait_ms(&self, position: u64) -> Option<u64> {
        match (self.impatient, self.wait) {
            (Some((impatient, wait_ms)), _) if impatient == position => Some(wait_ms),
            (_, Wait::Milliseconds(wait_ms)) => Some(wait_ms),
            (_, Wait::EnoughFor(_)) => None,
        }
    }
}

/// The most `LockClient`s that a workload uses.
pub(super) const CLIENTS: usize = 3;

/// For how long steady arrivals go on.
const STEADY_FOR_MS: u64 = 1_500;
