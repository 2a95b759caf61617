//! Acquires the lock for a command, and detects early that it may be lost.

use std::future::pending;
use std::io::{IsTerminal, stderr};
use std::time::{Duration, Instant};

use distlock::{HeldLock, LockClient, LockError, LockErrorKind, LockGuard, LockKey, LockRequest};
use tokio::time::{sleep, timeout};

use super::nested::{Outer, join};
use super::outcome::Outcome;
use crate::args::RunArguments;
use crate::say::say;

/// The lock that the command runs under. `own` is `None` if an enclosing `distlock run` holds it.
/// In both cases, `outer` has the owner and token for the command's environment.
pub(super) struct Lock {
    pub(super) own: Option<LockGuard>,
    pub(super) outer: Outer,
}

/// Acquires the lock, or joins the hold of an enclosing `distlock run`.
pub(super) async fn obtain(locks: &LockClient, options: &RunArguments) -> Result<Lock, Outcome> {
    let start = Instant::now();
    match join(locks, options).await {
        Ok(Some(outer)) => return Ok(Lock { own: None, outer }),
        Ok(None) => {}
        Err(error) => {
            say(error);
            return Err(Outcome::Failed);
        }
    }
    let guard = acquire(locks, options, start).await.map_err(|error| refusal(&error, options))?;
    let is_ours_alone = !options.shared && options.max_holders.is_none_or(|most| most == 1);
    let token = if is_ours_alone { token(&guard).await? } else { None };
    let outer = Outer::new(guard.owner(), token);
    Ok(Lock { own: Some(guard), outer })
}

/// Draws the fencing token. The command still runs if the store has no tokens or forbids them.
async fn token(guard: &LockGuard) -> Result<Option<String>, Outcome> {
    match guard.fencing_token().await {
        Ok(token) => Ok(Some(token.get().to_string())),
        Err(error) if error.is_retryable() => {
            say(error);
            Err(Outcome::Failed)
        }
        Err(error) => {
            say(format_args!("no DISTLOCK_TOKEN: {error}"));
            Ok(None)
        }
    }
}

fn refusal(error: &LockError, options: &RunArguments) -> Outcome {
    if error.kind() != LockErrorKind::Timeout {
        say(error);
        return Outcome::Failed;
    }
    // Stay quiet for a single try: a busy lock is expected, and cron would mail the message each
    // time.
    if options.wait.is_some() || stderr().is_terminal() {
        say(error);
    }
    Outcome::Busy
}

/// Waits for the lock as long as the user wants.
async fn acquire(
    locks: &LockClient,
    options: &RunArguments,
    start: Instant,
) -> Result<LockGuard, LockError> {
    let wait = patience(options).map(|wait| wait.saturating_sub(start.elapsed()));
    loop {
        let acquiring = request(locks, options).wait(wait.unwrap_or(A_YEAR)).acquire();
        tokio::pin!(acquiring);
        let acquired = match timeout(QUIET, &mut acquiring).await {
            Ok(acquired) => acquired,
            Err(_) => {
                tell_who_has_it(locks, &options.key).await;
                acquiring.await
            }
        };
        match acquired {
            Err(error) if wait.is_none() && error.kind() == LockErrorKind::Timeout => {}
            acquired => return acquired,
        }
    }
}

/// How long to wait. `None`: until the lock is free.
pub(super) fn patience(options: &RunArguments) -> Option<Duration> {
    // With `--min-hold`, a caller that waited for the hold to end would run the job again.
    let tries_once = options.nonblock || options.min_hold.is_some();
    if tries_once { options.wait.or(Some(Duration::ZERO)) } else { options.wait }
}

fn request(locks: &LockClient, options: &RunArguments) -> LockRequest {
    let mut request =
        locks.lock(LockKey::verbatim(options.key.clone())).lease(options.lease).strict();
    if options.shared {
        request = request.shared();
    } else if let Some(max_holders) = options.max_holders {
        request = request.max_holders(max_holders);
    }
    if let Some(min_hold) = options.min_hold {
        request = request.min_hold(min_hold);
    }
    request
}

/// Tells a user at a terminal which owner the command is waiting for.
async fn tell_who_has_it(locks: &LockClient, key: &str) {
    if !stderr().is_terminal() {
        return;
    }
    if let Ok(Some((owner, _))) = locks.holder(LockKey::verbatim(key.to_owned())).await {
        say(format_args!("waiting for {key:?}, which {owner:?} has"));
    }
}

/// Waits until the lock is lost or its renewal is overdue. Returns how long the command has to
/// exit.
pub(super) async fn endangered(lock: Option<&HeldLock>, lease: Duration) -> Duration {
    let Some(lock) = lock else { return pending().await };
    loop {
        if lock.is_lost() {
            return AFTER_LOSS;
        }
        let remaining = lock.remaining();
        let spare = remaining.saturating_sub(lease / 3);
        if spare.is_zero() {
            return remaining.saturating_sub(lease / 10);
        }
        tokio::select! {
            () = lock.lost() => {}
            () = sleep(spare.min(LONGEST_SLEEP)) => {}
        }
    }
}

const A_YEAR: Duration = distlock_template::MAX_DURATION;

/// How long to wait before printing the holder.
const QUIET: Duration = Duration::from_secs(1);

/// How long a command has to exit once its lock is lost. A forced unlock allows half a second.
const AFTER_LOSS: Duration = Duration::from_millis(250);

/// Limits each sleep, since timers pause while the machine is suspended but leases do not.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);
