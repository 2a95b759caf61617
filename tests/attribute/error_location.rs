//! A `#[track_caller]` conversion from `LockError` records the user's locked function.

use std::future::pending;
use std::panic::Location;

use distlock::{LockError, distributed_lock};

use super::with_default;

#[derive(Debug)]
struct Located(&'static str, u32);

impl From<LockError> for Located {
    #[track_caller]
    fn from(_: LockError) -> Self {
        Self(Location::caller().file(), Location::caller().line())
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_and_interruption_point_at_the_attribute() {
    const REFUSED: u32 = line!() + 1;
    #[distributed_lock(key = "k")]
    async fn refused() -> Result<(), Located> {
        Ok(())
    }
    const SYNCHRONOUS: u32 = line!() + 1;
    #[distributed_lock(key = "k:<id>")]
    fn synchronous(id: &str) -> Result<(), Located> {
        Ok(())
    }
    const INTERRUPTED: u32 = line!() + 1;
    #[distributed_lock(key = "k", max_hold = "1m", fallback = Ok(()))]
    async fn interrupted() -> Result<(), Located> {
        pending().await
    }
    const MISTAKEN: u32 = line!() + 1;
    #[distributed_lock(key = "k", fallback = Ok(()))]
    fn mistaken() -> Result<(), Located> {
        Ok(())
    }

    for (outcome, expected) in [
        (refused().await, REFUSED),
        (synchronous(""), SYNCHRONOUS),
        (with_default(async |_| interrupted().await).await, INTERRUPTED),
        (mistaken(), MISTAKEN),
    ] {
        let Located(file, line) = outcome.unwrap_err();
        assert_eq!((file, line), (file!(), expected));
    }
}
