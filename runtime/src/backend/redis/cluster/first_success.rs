//! Hedged requests: asks several nodes when one answer is enough.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::sleep;

use super::topology::Address;
use crate::backend::per_runtime::given_up;
use crate::backend::{StoreError, StoreErrorKind, StoreResult};

/// Returns the first successful result. The next attempt starts after a failure or after
/// `HEAD_START`, so that an unresponsive node does not block the others.
pub(super) async fn first_success<T, F: Future<Output = StoreResult<T>>>(
    candidates: Vec<Address>,
    attempt: impl Fn(Address) -> F,
) -> StoreResult<T> {
    let mut candidates = candidates.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = None;
    loop {
        let candidate = candidates.next();
        let is_last = candidate.is_none();
        attempts.extend(candidate.map(&attempt));
        let finished = tokio::select! {
            finished = attempts.next() => finished,
            () = sleep(HEAD_START), if !is_last => continue,
        };
        match finished {
            Some(Ok(success)) => return Ok(success),
            // A permanent error is more informative than a transient one.
            Some(Err(error)) => match &failure {
                Some(StoreError { kind: StoreErrorKind::Refused, .. }) => {}
                _ => failure = Some(error),
            },
            None => return Err(failure.unwrap_or_else(given_up)),
        }
    }
}

/// How long one node has before the next one is asked as well.
const HEAD_START: Duration = Duration::from_millis(100);
