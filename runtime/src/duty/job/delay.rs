//! The warning of a job that the store keeps from beginning. Its window may last for days, so its end is too late
//! for the first word.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::key::LockKey;
use crate::observe::telemetry;

/// A series of failed requests. It is logged when it has lasted for ten seconds, and then once a minute.
#[derive(Default)]
pub(super) struct Delay {
    warns_at: Option<Instant>,
}

impl Delay {
    /// Notes a failure of the job `key`.
    pub(super) fn note(&mut self, key: &LockKey, error: &dyn Display) {
        let now = Instant::now();
        if *self.warns_at.get_or_insert(now + FIRST_WARNING) <= now {
            self.warns_at = Some(now + BETWEEN_WARNINGS);
            telemetry::job_delayed(key, error);
        }
    }
}

/// Awaits a `claim`, which retries its failures by itself, and warns as a [`Delay`] does.
pub(super) async fn of_claim<T>(key: &LockKey, claim: impl Future<Output = T>) -> T {
    let warn = async {
        sleep(FIRST_WARNING).await;
        loop {
            telemetry::job_delayed(key, &"the store has not served the claim of its tick");
            sleep(BETWEEN_WARNINGS).await;
        }
    };
    tokio::select! {
        biased;
        claimed = claim => claimed,
        never = warn => never,
    }
}

/// From then on, operators see the tick as overdue.
const FIRST_WARNING: Duration = Duration::from_secs(10);
const BETWEEN_WARNINGS: Duration = Duration::from_mins(1);
