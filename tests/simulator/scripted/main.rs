//! The real client in paused time, under faults that each test chooses.
//!
//! The simulator draws its faults at random, so its few fixed seeds miss a mistake that needs a certain
//! fault at a certain request. Here, `sweep` tries each fault at each request of common calls, and the
//! other modules set up the rarer cases one by one.

mod connection;
mod in_flight;
mod losses;
mod network;
mod outages;
mod redis_server;
mod releases;
mod renewals;
mod restarts;
mod shutdown;
mod sweep;
mod takeovers;
mod tokens;
mod waking;

use std::time::Duration;

use distlock::LockKey;

const KEY: &str = "order";

/// The lease and the `wait` of all clients. It outlasts most faults, so a free key proves a release,
/// not an expiry.
const LEASE: Duration = seconds(60);

/// Enough for a failed release to be retried.
const RETRIED: Duration = ms(1_500);

/// Enough for the next repetition of a release that has found no lock.
const REPEATED: Duration = ms(10_500);

fn key() -> LockKey {
    LockKey::literal(KEY)
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
