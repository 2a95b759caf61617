//! Repeats the requests that a client makes outside of the driver, while the store is unavailable.

use std::time::Duration;

use tokio::time::sleep;

use crate::backend::{StoreError, StoreErrorKind, StoreResult};
use crate::util::backoff::{Chance, pause};

/// Repeats `attempt` until the store answers. After each failure, `longest_pause` bounds the
/// backoff, or gives up with `None`. No attempt is cut short.
pub(super) async fn until_answered<T, F: Future<Output = StoreResult<T>>>(
    attempt: impl Fn() -> F,
    mut longest_pause: impl FnMut(&StoreError) -> Option<Duration>,
) -> StoreResult<T> {
    let mut failures = 0;
    loop {
        let longest = match attempt().await {
            Err(error) if error.kind == StoreErrorKind::Unavailable => {
                longest_pause(&error).ok_or(error)?
            }
            outcome => return outcome,
        };
        sleep(pause_after(failures).min(longest)).await;
        failures += 1;
    }
}

/// The pause before the next request, after this many that got no answer.
pub(super) fn pause_after(failures: u32) -> Duration {
    pause(failures, FIRST_PAUSE, LONGEST_PAUSE, Chance::roll())
}

const FIRST_PAUSE: Duration = Duration::from_millis(20);
pub(super) const LONGEST_PAUSE: Duration = Duration::from_millis(250);
