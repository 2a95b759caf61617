//! Connecting a new client.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::backend::StoreErrorKind;
use crate::driver::Core;
use crate::error::{LockError, LockErrorKind};
use crate::hold::refusal;
use crate::util::backoff::{Chance, pause};

/// Connects to the store, retrying until `wait` has elapsed. If `wait` is zero, tries once with the
/// timeout `attempt`. Permanent errors, such as a wrong password, are not retried.
pub(super) async fn connect(
    core: &Core,
    wait: Duration,
    attempt: Duration,
) -> Result<(), LockError> {
    let limit = if wait.is_zero() { attempt } else { wait };
    let mut last = None;
    let connecting = async {
        for failures in 0.. {
            match core.channel().await {
                Err(error) if !wait.is_zero() && error.kind == StoreErrorKind::Unavailable => {
                    last = Some(error);
                }
                outcome => return outcome.map(drop),
            }
            sleep(pause(failures, FIRST_PAUSE, LONGEST_PAUSE, Chance::roll())).await;
        }
        Ok(())
    };
    match (timeout(limit, connecting).await, last) {
        (Ok(outcome), _) => outcome.map_err(refusal::store),
        (Err(_), Some(error)) => Err(refusal::store(error)),
        (Err(_), None) => {
            let text = format!("the lock store did not answer within {limit:?}");
            Err(LockError::new(LockErrorKind::Backend, text))
        }
    }
}

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
