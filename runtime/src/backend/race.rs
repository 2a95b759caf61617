//! Reaches the first of several servers or addresses that answers.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::{StoreError, StoreErrorKind, StoreResult};

/// Starts the attempts one by one: the next after a failure or after `NEXT_ATTEMPT_DELAY`, while
/// earlier ones go on. A refused login ends them all, since each would count against the account.
pub(super) async fn race<T>(
    attempts: Vec<impl Future<Output = StoreResult<T>>>,
) -> Result<T, Vec<StoreError>> {
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    let mut failures = Vec::new();
    loop {
        running.extend(waiting.next());
        tokio::select! {
            done = running.next() => match done {
                Some(Ok(output)) => return Ok(output),
                Some(Err(error)) if error.is_about_login => return Err(vec![error]),
                Some(Err(error)) => failures.push(error),
                None => return Err(failures),
            },
            () = sleep(NEXT_ATTEMPT_DELAY), if waiting.len() > 0 => {}
        }
    }
}

/// A [`race`] of the addresses of one host. Its error is a refusal if there was one: a server often
/// listens on only some of its addresses.
pub(super) async fn first_address<T>(
    attempts: Vec<impl Future<Output = StoreResult<T>>>,
) -> StoreResult<T> {
    race(attempts).await.map_err(|failures| {
        let failure = failures.into_iter().max_by_key(|it| it.kind == StoreErrorKind::Refused);
        failure.unwrap_or_else(|| StoreError::unavailable("a host name resolves to no address"))
    })
}

/// How long to wait for a server before the next one is asked, too.
const NEXT_ATTEMPT_DELAY: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::Instant;

    use super::*;
    use crate::backend::BoxFuture;

    fn ends(outcome: StoreResult<u8>) -> BoxFuture<StoreResult<u8>> {
        Box::pin(ready(outcome))
    }

    #[tokio::test(start_paused = true)]
    async fn silence_costs_a_short_delay_and_a_failure_none() {
        let start = Instant::now();
        let (down, refusing) = (StoreError::unavailable("no"), StoreError::refused("no"));
        let attempts = vec![ends(Err(down)), ends(Err(refusing)), Box::pin(pending()), ends(Ok(3))];
        assert_eq!(race(attempts).await.unwrap(), 3);
        assert_eq!(start.elapsed(), NEXT_ATTEMPT_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_login_ends_the_search() {
        let attempts = vec![ends(Err(StoreError::refused("no").about_login())), ends(Ok(2))];
        assert!(first_address(attempts).await.unwrap_err().is_about_login);
    }
}
