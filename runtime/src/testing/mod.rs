//! Tests whether your locked code is still right when the store loses the lock: see [`race`].

use std::fmt::{self, Debug};
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::timeout;

use self::call::{Call, Stop};
use self::case::{Case, MOST_STEPS};
use crate::client::LockClient;

mod call;
mod case;

/// Plays "the store lost the lock, and a rival got it" at every point of two calls, and returns the
/// number of cases. [The manual](crate::guide::testing) has examples, and what this cannot show.
///
/// Each case runs `set_up`, then `first` and `rival` interleaved, then `check` with their outputs.
/// `check` fails by a panic, as of `assert!`. Each call gets a client that needs no server, which
/// is also its default client. The rival's fencing tokens are higher.
///
/// # Cancel safety
///
/// Dropping the future drops both calls where they are.
///
/// # Errors
///
/// A case panics or takes 30 seconds. Or the cases would prove nothing: `first` does not lock with
/// its client, or never waits under its lock, or a call has more than 100 steps.
pub async fn race<A: Debug, B: Debug>(
    mut set_up: impl AsyncFnMut(),
    mut first: impl AsyncFnMut(LockClient) -> A,
    mut rival: impl AsyncFnMut(LockClient) -> B,
    mut check: impl AsyncFnMut(A, B),
) -> Result<usize, RaceError> {
    let mut cases = 0;
    let mut play = async |n, m, patience| {
        cases += 1;
        set_up().await;
        let mut case = Case::default();
        let played = async {
            let (first, rival) = (Call::new(&mut first), Call::new(&mut rival));
            let (first, rival) = case.play((first, n), (rival, m), patience).await?;
            check(first, rival).await;
            Some(())
        };
        let played =
            timeout(Duration::from_secs(30), AssertUnwindSafe(played).catch_unwind()).await;
        Err(RaceError(match played {
            Ok(Ok(Some(()))) if case.steps.iter().all(|&all| all <= MOST_STEPS) => return Ok(case),
            Ok(Ok(Some(()))) => format!("a call has more than {MOST_STEPS} steps: {TOO_LONG}"),
            Ok(Ok(None)) => NO_LOCK.to_owned(),
            Ok(Err(panic)) => format!("case {cases} fails:{}", case.failure(&*panic)),
            Err(_) => format!("case {cases} has not ended after 30 s:{}\n{HUNG}", case.story),
        }))
    };

    // Each call by itself shows how long a step takes if it does not wait for the other call.
    let (all, mut slowest) = (MOST_STEPS + 1, Duration::MAX);
    for _ in 0..3 {
        let in_turn = play(all, all, Duration::MAX).await?;
        slowest = slowest.min(in_turn.slowest.max(play(0, all, Duration::MAX).await?.slowest));
    }
    let patience = 2 * slowest + Duration::from_millis(20);

    // A reply that is there at once makes no step, so on real I/O a round may miss a point. Unless
    // the first three rounds are alike and have waited, many more follow.
    let (mut rounds, mut has_waited) = (Vec::<Vec<_>>::new(), false);
    while rounds.concat().len() < 1000
        && !matches!(&rounds[..], [a, b, c] if has_waited && a == b && b == c)
    {
        let mut round = Vec::new();
        'round: for n in 0.. {
            let mut was_blocked = false;
            for m in 1.. {
                let case = play(n, m, patience).await?;
                round.push(case.steps);
                has_waited |= case.was_in_body;
                match case.stops {
                    [Stop::Ended, _] if m == 1 => break 'round,
                    [_, Stop::Ended] => break,
                    // Once may be a busy machine.
                    [_, Stop::Blocked] if was_blocked => break,
                    [_, stop] => was_blocked = stop == Stop::Blocked,
                }
            }
        }
        rounds.push(round);
        // Side by side, so that tasks that the calls spawn have a chance to meet.
        play(0, 0, patience).await?;
    }
    if has_waited { Ok(cases) } else { Err(RaceError(NO_WAIT.to_owned())) }
}

/// Why [`race`] did not pass. `Debug` prints the same text as `Display`, so `unwrap` reads well.
pub struct RaceError(String);

impl fmt::Display for RaceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Debug for RaceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for RaceError {}

const TOO_LONG: &str = "the cases are capped there, so not all were tested. Test a shorter call";
const HUNG: &str = "A call may be waiting for what the other has, such as the last connection of a \
    pool. Take the lock first, then the connection";
const NO_LOCK: &str = "nothing was tested: the first call took no lock, or took one from another \
    client. Build routers and services inside the closure, with the client that it gets";
const NO_WAIT: &str = "nothing was tested: the first call never waits under its lock, so no rival \
    can get in between. Put `tokio::task::yield_now().await` between its read and its write";
