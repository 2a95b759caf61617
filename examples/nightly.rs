//! A job that runs once at each tick, though every instance tries to run it and their clocks differ.
//!
//! ```sh
//! cargo run --example nightly                                 # in memory
//! REDIS_URL=redis://127.0.0.1/ cargo run --example nightly    # on your Redis
//! ```
//!
//! Three tasks play the instances. The output, after ten seconds:
//!
//! ```text
//! tick 1: instance 1 runs the job
//! tick 2: instance 1 runs the job
//! tick 3: instance 1 runs the job
//! ```

use std::env;
use std::time::Duration;

use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use tokio::time::{Instant, sleep_until};

/// `min_hold` is half a tick: longer than the clocks differ, and over before the next tick. The
/// lease also ends before the next tick, because a killed process keeps the key for that long.
#[distributed_lock(
    key = "jobs:nightly",
    min_hold = "2s",
    retry_errors = "1s",
    lease = "2s",
    fallback_with = skip,
)]
async fn nightly(instance: u32, tick: u32) -> Result<(), LockError> {
    println!("tick {tick}: instance {instance} runs the job");
    Ok(())
}

/// Another instance runs the job, or has run it: that is not an error.
fn skip(error: LockError) -> Result<(), LockError> {
    if error.kind() == LockErrorKind::Timeout { Ok(()) } else { Err(error) }
}

async fn schedule(instance: u32, first_tick: Instant) -> Result<(), LockError> {
    for tick in 1..=3 {
        sleep_until(first_tick + TICK * (tick - 1) + CLOCK_SKEW * instance).await;
        nightly(instance, tick).await?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), LockError> {
    let url = env::var("REDIS_URL").unwrap_or_else(|_| "memory:".to_owned());
    LockClient::connect(&url).await?.install_default()?;
    let now = Instant::now();
    tokio::try_join!(schedule(1, now), schedule(2, now), schedule(3, now))?;
    Ok(())
}

const TICK: Duration = Duration::from_secs(4);
const CLOCK_SKEW: Duration = Duration::from_millis(100);
