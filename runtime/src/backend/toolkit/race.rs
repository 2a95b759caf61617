//! Reaches the first of several servers or addresses that answers.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use crate::backend::{StoreError, StoreErrorKind, StoreResult};

/// Starts the attempts one by one: the next after a failure or after a head start, while earlier
/// ones go on. `limit` is the connect timeout. A failure that `is_final` ends them all.
pub(crate) async fn race<T, E>(
    attempts: Vec<impl Future<Output = Result<T, E>>>,
    limit: Duration,
    is_final: fn(&E) -> bool,
) -> Result<T, Vec<E>> {
    let head_start = LONGEST_HEAD_START.min(limit / 5);
    let (mut waiting, mut running) = (attempts.into_iter(), FuturesUnordered::new());
    let mut failures = Vec::new();
    loop {
        running.extend(waiting.next());
        tokio::select! {
            biased;
            done = running.next() => match done {
                Some(Ok(output)) => return Ok(output),
                Some(Err(error)) if is_final(&error) => return Err(vec![error]),
                Some(Err(error)) => failures.push(error),
                None => return Err(failures),
            },
            () = sleep(head_start), if waiting.len() > 0 => {}
        }
    }
}

/// A [`race`] of the addresses of one host. A refused login ends it, since each attempt would count
/// against the account. Its error is a refusal if there was one: a server often listens on only some
/// of its addresses.
pub(crate) async fn first_address<T>(
    attempts: Vec<impl Future<Output = StoreResult<T>>>,
    limit: Duration,
) -> StoreResult<T> {
    race(attempts, limit, |error| error.is_about_login).await.map_err(most_telling)
}

/// A [`race`] of the nodes of a cluster, each of which has users of its own. A refusal is permanent
/// only if all nodes refuse, or if it is of the login.
#[cfg_attr(not(feature = "cluster"), allow(dead_code))]
pub(crate) async fn first_node<T>(
    attempts: Vec<impl Future<Output = StoreResult<T>>>,
    limit: Duration,
) -> StoreResult<T> {
    race(attempts, limit, |_| false).await.map_err(|failures| {
        let may_pass = failures.iter().any(|it| it.kind == StoreErrorKind::Unavailable);
        let mut error = most_telling(failures);
        if may_pass && !error.is_about_login {
            error.kind = StoreErrorKind::Unavailable;
        }
        error
    })
}

fn most_telling(failures: Vec<StoreError>) -> StoreError {
    let telling = |it: &StoreError| (it.is_about_login, it.kind == StoreErrorKind::Permanent);
    let failure = failures.into_iter().max_by_key(telling);
    failure.unwrap_or_else(|| StoreError::unavailable("a host name resolves to no address"))
}

/// How long to wait for a server before the next one is asked, too.
const LONGEST_HEAD_START: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::Instant;

    use super::*;
    use crate::backend::BoxFuture;

    const LIMIT: Duration = Duration::from_secs(5);

    fn ends(outcome: StoreResult<u8>) -> BoxFuture<StoreResult<u8>> {
        Box::pin(ready(outcome))
    }

    #[tokio::test(start_paused = true)]
    async fn silence_costs_a_short_delay_and_a_failure_none() {
        let start = Instant::now();
        let (down, refusing) = (StoreError::unavailable("no"), StoreError::permanent("no"));
        let attempts = vec![ends(Err(down)), ends(Err(refusing)), Box::pin(pending()), ends(Ok(3))];
        assert_eq!(first_address(attempts, LIMIT).await.unwrap(), 3);
        assert_eq!(start.elapsed(), LONGEST_HEAD_START);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_login_ends_the_search() {
        let attempts = vec![ends(Err(StoreError::permanent("no").about_login())), ends(Ok(2))];
        assert!(first_address(attempts, LIMIT).await.unwrap_err().is_about_login);
    }

    #[tokio::test]
    async fn refusal_is_final_only_if_all_nodes_refuse_or_it_is_of_the_login() {
        let (down, expired) = (StoreError::unavailable("down"), StoreError::permanent("expired"));
        for (errors, kind) in [
            ([&down, &expired], StoreErrorKind::Unavailable),
            ([&expired, &down], StoreErrorKind::Unavailable),
            ([&expired, &expired], StoreErrorKind::Permanent),
            ([&down, &expired.clone().about_login()], StoreErrorKind::Permanent),
        ] {
            let attempts = errors.map(|error| ends(Err(error.clone())));

            let error = first_node(attempts.into(), LIMIT).await.unwrap_err();

            assert_eq!((error.kind, &*error.message), (kind, "expired"));
        }
    }
}
