//! Checks liveness: `LockClient`s serve every call that the store has capacity for.
//!
//! The other rules of the simulator check safety, which a `LockClient` also keeps by refusing
//! everybody. Here a seed draws a [`workload`] on uncontended keys, and plays it twice in paused time:
//!
//! 1. An [`ideal`] first-come-first-served queue predicts how long each call needs to get its lock.
//! 2. Real [`clients`] make the same calls over a simulated [`network`]. They must serve each call
//!    whose `wait` is comfortably longer than the prediction.
//!
//! Processes take turns at a contended key in no fixed order, so a prediction that always holds would be
//! too generous to notice a fault. For such a key, [`failed_waiter`] measures instead how long the lock
//! stays unused while somebody waits.
//!
//! [`recovery`] overloads the store for a moment, and checks that the earlier load is served again.
//! [`fleet`] makes many `LockClient`s reconnect together over one slow [`link`] to Redis.
//! [`sale`] sends steady calls and a burst over such links, to one Redis or to a quorum.
//! [`shutdown`] ends a `LockClient` behind a backlog.

mod clients;
pub(crate) mod failed_waiter;
pub(crate) mod fleet;
mod ideal;
mod link;
mod network;
pub(crate) mod recovery;
pub(crate) mod sale;
mod servers;
pub(crate) mod shutdown;
mod workload;

use distlock::LockErrorKind;

use self::workload::Workload;

/// What happened to the calls of one seed.
#[derive(Debug)]
pub struct Liveness {
    /// How many calls had to be served.
    pub required: usize,
    /// The workload and the calls that failed without a cause, if there are any.
    pub failure: Option<String>,
}

impl Liveness {
    /// Plays the workload of `seed`.
    #[must_use]
    pub fn check(seed: u64) -> Self {
        let mut workload = Workload::draw(seed);
        workload.tighten_waits(&ideal::sufficient_waits(&workload));
        // Predicted again, because calls that time out now release earlier.
        let sufficient = ideal::sufficient_waits(&workload);
        let outcomes = clients::play(&workload);

        let (mut required, mut failed) = (0, Vec::new());
        for ((call, sufficient), outcome) in workload.calls.iter().zip(sufficient).zip(outcomes) {
            // A try-lock has no time limit, so it must get every key that nobody else wants.
            if call.wait_ms >= sufficient || call.wait_ms == 0 {
                required += 1;
            } else if outcome.as_ref().is_err_and(|error| error.kind() == LockErrorKind::Timeout) {
                continue;
            }
            if let Err(error) = outcome {
                failed.push(format!("{call:?}, for which {sufficient} ms suffice: {error}"));
            }
        }
        let failure = failed.first().map(|first| {
            let (count, Workload { network, streams, .. }) = (failed.len(), &workload);
            format!(
                "seed {seed}: {count} of {required} calls failed\n{network:?}\n{streams:?}\n\
                 the first: {first}\n\
                 repeat it: cargo run -p distlock-simulator -- --from {seed} --liveness 1"
            )
        });
        Self { required, failure }
    }
}
