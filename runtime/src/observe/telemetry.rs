//! The library's log messages. Only this file and those for spans use `tracing`.
//!
//! Nothing here is called under a mutex: a subscriber is user code. Field names begin with
//! `distlock.`, so that they do not hide the user's own. Contention is never logged as a warning.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::burst::Burst;
use super::metrics;
use super::name::Name;
#[cfg(feature = "tracing")]
use super::spans;
use crate::backend::{Lock, StoreError, StoreWarning};
use crate::error::LockError;
use crate::fencing::FencingToken;
use crate::key::LockKey;
use crate::protocol::hold::End;

/// Without the `tracing` feature, logs nothing but still uses the arguments.
#[cfg(not(feature = "tracing"))]
macro_rules! event {
    ($level:ident, $message:literal $(, $field:literal = $value:expr)*) => {
        { $(let _ = &$value;)* }
    };
}

#[cfg(feature = "tracing")]
macro_rules! event {
    ($level:ident, $message:literal $(, $field:literal = $value:expr)*) => {
        tracing::event!(tracing::Level::$level, $($field = %crate::util::shown::OneLine(&$value),)* $message)
    };
}

/// A hold has begun.
#[inline]
pub(crate) fn acquired(lock: &Lock) {
    event!(DEBUG, "lock acquired", "distlock.key" = lock.key, "distlock.owner" = lock.owner);
}

/// A hold has ended in time. If its release then fails, a warning follows.
#[inline]
pub(crate) fn released(lock: &Lock) {
    event!(DEBUG, "lock released", "distlock.key" = lock.key, "distlock.owner" = lock.owner);
}

/// A hold ended before its release.
pub(crate) fn ended(lock: &Lock, end: End) {
    static LOST: Burst = Burst::new();
    if end == End::ShutDown {
        event!(
            INFO,
            "lock given up at shutdown",
            "distlock.key" = lock.key,
            "distlock.owner" = lock.owner
        );
        return;
    }
    let text = match end {
        End::Expired => "no renewal was confirmed by its deadline",
        End::Limit => "held for max_hold",
        End::ShutDown | End::Taken => "the store no longer has this owner",
    };
    if LOST.allows(|more| event!(WARN, "more locks were lost", "distlock.locks" = more)) {
        event!(
            WARN,
            "lock lost",
            "distlock.reason" = text,
            "distlock.key" = lock.key,
            "distlock.owner" = lock.owner
        );
    }
}

/// A caller dropped a body half-way, which makes `count` of them for `name` in its client.
pub(crate) fn body_dropped(name: &Name, lock: &Lock, count: u64) {
    metrics::body_dropped(name);
    if count == 1 {
        event!(
            WARN,
            "a locked body was dropped half-way, for example by a client disconnect or a timeout: \
             requests that it already sent may take effect after the next holder has started; to \
             let it finish, put FinishLayer around the routes or distlock::finish around the call, \
             with timeouts outside of it. Further drops under this lock name are only counted",
            "distlock.lock" = name,
            "distlock.key" = lock.key,
            "distlock.owner" = lock.owner
        );
    }
}

/// A hold lasts for many times longer than `usual` for its name.
pub(crate) fn overlong(lock: &Lock, held: Duration, usual: Duration) {
    static OVERLONG: Burst = Burst::new();
    if OVERLONG.allows(|more| {
        event!(WARN, "more locks are held for far longer than usual", "distlock.locks" = more);
    }) {
        event!(
            WARN,
            "lock held for far longer than usual",
            "distlock.key" = lock.key,
            "distlock.owner" = lock.owner,
            "distlock.seconds" = held.as_secs_f64(),
            "distlock.usual_seconds" = usual.as_secs_f64()
        );
        #[cfg(feature = "tracing")]
        spans::overlong(lock, held, usual);
    }
}

/// Calls of a client fail because its store is unreachable, or refuses them.
pub(crate) fn store_lost(error: &dyn Display) {
    event!(
        WARN,
        "the lock store is unavailable: calls fail until it is back",
        "distlock.error" = error
    );
}

/// The store serves calls again.
pub(crate) fn store_back(failures: usize, after: Duration) {
    event!(
        WARN,
        "the lock store is back",
        "distlock.failed_calls" = failures,
        "distlock.seconds" = after.as_secs()
    );
}

/// A renewal got no answer and is tried again.
pub(crate) fn renewal_failed(locks: usize, error: &StoreError) {
    event!(
        INFO,
        "renewal failed, trying again before the deadline",
        "distlock.locks" = locks,
        "distlock.error" = error
    );
}

/// A release got no answer and is repeated in the background.
pub(crate) fn release_unanswered(lock: &Lock, error: &StoreError) {
    static UNANSWERED: Burst = Burst::new();
    metrics::release_failed("unanswered");
    if UNANSWERED.allows(|more| {
        event!(WARN, "more releases got no answer", "distlock.releases" = more);
    }) {
        event!(
            WARN,
            "release got no answer, repeating it in the background",
            "distlock.key" = lock.key,
            "distlock.owner" = lock.owner,
            "distlock.error" = error
        );
    }
}

/// A release found the lock already gone, so the body may have overlapped with another holder.
pub(crate) fn release_found_gone(lock: &Lock) {
    static GONE: Burst = Burst::new();
    metrics::release_failed("gone");
    if GONE.allows(|more| {
        event!(WARN, "more locks were gone at their release", "distlock.locks" = more);
    }) {
        event!(
            WARN,
            "the lock was already lost when it was released",
            "distlock.key" = lock.key,
            "distlock.owner" = lock.owner
        );
    }
}

/// A body runs without its lock, because the store is unavailable and the caller allows that.
pub(crate) fn runs_unlocked(error: &LockError) {
    static UNLOCKED: Burst = Burst::new();
    if UNLOCKED.allows(|more| {
        event!(WARN, "more calls ran without their lock", "distlock.calls" = more);
    }) {
        event!(
            WARN,
            "running without the lock: the store is unavailable",
            "distlock.error" = error
        );
    }
}

/// This instance has become the leader.
pub(crate) fn leading(key: &LockKey, term: FencingToken) {
    event!(INFO, "leading", "distlock.key" = key, "distlock.term" = term);
}

/// Another instance has become the leader.
pub(crate) fn following(key: &LockKey, leader: &str) {
    event!(INFO, "following", "distlock.key" = key, "distlock.leader" = leader);
}

/// A candidate's store has stopped granting locks.
pub(crate) fn leader_unreachable(key: &LockKey, error: &LockError) {
    event!(
        WARN,
        "a candidate for leader cannot reach the store, and keeps trying",
        "distlock.key" = key,
        "distlock.error" = error
    );
}

/// A leader's work has returned, or its client was shut down.
pub(crate) fn stepped_down(key: &LockKey) {
    event!(INFO, "no longer leading", "distlock.key" = key);
}

/// A leader has lost its lock.
pub(crate) fn term_lost(key: &LockKey, error: &LockError) {
    event!(
        WARN,
        "the leader lost its lock, and rejoins the election",
        "distlock.key" = key,
        "distlock.error" = error
    );
}

/// A leader's work has returned an error, or panicked.
pub(crate) fn term_failed(key: &LockKey, failure: &str) {
    event!(
        ERROR,
        "the leader's work failed: it steps down, and rejoins the election",
        "distlock.key" = key,
        "distlock.error" = failure
    );
}

/// A leader or a job ends with an error. Its caller gets that too, but is often a task that nobody
/// joins.
pub(crate) fn duty_abandoned(key: &LockKey, error: &LockError) {
    event!(
        ERROR,
        "a leader or job stopped in this process because of a permanent error",
        "distlock.key" = key,
        "distlock.error" = error
    );
}

/// A job's `run` has begun, and its first `tick` comes after `wait`.
pub(crate) fn job_started(key: &LockKey, tick: Duration, wait: Duration) {
    event!(
        INFO,
        "a job waits for its next tick",
        "distlock.key" = key,
        "distlock.tick" = tick.as_millis(),
        "distlock.seconds" = wait.as_secs()
    );
}

/// The store has refused the read with which a job begins.
pub(crate) fn job_cannot_work(key: &LockKey, error: &LockError) {
    event!(
        ERROR,
        "a job cannot use the store: mend this before its next tick",
        "distlock.key" = key,
        "distlock.error" = error
    );
}

/// The store has not answered the read with which a job begins.
pub(crate) fn job_unreachable(key: &LockKey, error: &LockError) {
    event!(
        WARN,
        "a job has not reached the store yet, and keeps trying",
        "distlock.key" = key,
        "distlock.error" = error
    );
}

/// A job has run here, or another instance has claimed its tick.
pub(crate) fn tick_served(key: &LockKey, tick: Duration, outcome: &str) {
    event!(
        DEBUG,
        "tick of a job",
        "distlock.key" = key,
        "distlock.tick" = tick.as_millis(),
        "distlock.outcome" = outcome
    );
}

/// A job's work has returned an error, panicked, or was dropped.
pub(crate) fn tick_failed(key: &LockKey, tick: Duration, failure: &str) {
    event!(
        ERROR,
        "a job failed",
        "distlock.key" = key,
        "distlock.tick" = tick.as_millis(),
        "distlock.error" = failure
    );
}

/// This instance has tried a tick, and could not begin its work.
pub(crate) fn tick_skipped(key: &LockKey, tick: Duration, outcome: &str, reason: &str) {
    event!(
        WARN,
        "a job skipped a tick",
        "distlock.key" = key,
        "distlock.tick" = tick.as_millis(),
        "distlock.outcome" = outcome,
        "distlock.reason" = reason
    );
}

/// The time for `count` ticks has passed while this instance was held up.
pub(crate) fn ticks_missed(key: &LockKey, first: Duration, count: usize, outcome: &str) {
    event!(
        WARN,
        "a job skipped ticks, because this process reached them after max_lateness",
        "distlock.key" = key,
        "distlock.tick" = first.as_millis(),
        "distlock.ticks" = count,
        "distlock.outcome" = outcome
    );
}

/// A job was started after its last tick.
pub(crate) fn no_tick_left(key: &LockKey) {
    event!(WARN, "a job does not run: all its ticks are in the past", "distlock.key" = key);
}

/// A job's runs are limited by a setting that is likely meant for requests.
pub(crate) fn job_has_clients_max_hold(key: &LockKey, name: &Name, max_hold: Duration) {
    if is_first(format!("max_hold {name}")) {
        event!(
            WARN,
            "the client's max_hold cuts off the runs of a job: give the job its own max_hold(..), or \
             without_max_hold()",
            "distlock.key" = key,
            "distlock.seconds" = max_hold.as_secs_f64()
        );
    }
}

/// Other schedulers would run a job with this `expression` on other `days`.
#[cfg(feature = "cron")]
pub(crate) fn cron_in_doubt(
    key: &LockKey,
    expression: &str,
    reason: &str,
    days: impl Fn() -> String,
) {
    if is_first(format!("cron {expression}")) {
        event!(
            WARN,
            "schedulers differ on what a job's cron expression means: check the days on which it runs",
            "distlock.key" = key,
            "distlock.expression" = expression.escape_debug(),
            "distlock.days" = days(),
            "distlock.reason" = reason
        );
    }
}

/// Whether this process has not warned of `subject` yet. `run_once` meets it at each call.
fn is_first(subject: String) -> bool {
    static TOLD: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    TOLD.lock().unwrap_or_else(PoisonError::into_inner).insert(subject)
}

/// Another scheduler has started a job between its ticks.
pub(crate) fn no_tick_due(key: &LockKey) {
    event!(
        WARN,
        "a job was started while no tick was due: give it the schedule of its caller, or behind an \
         interval timer a max_lateness of one period",
        "distlock.key" = key
    );
}

/// The wall clock has gone back by more than the clocks of a job may differ.
pub(crate) fn clock_set_back(key: &LockKey, by: Duration) {
    event!(
        WARN,
        "the clock was set back: in this process a job pauses until the clock has passed the last tick \
         that it tried",
        "distlock.key" = key,
        "distlock.seconds" = by.as_secs()
    );
}

/// A request was rejected because of contention or a store failure: nothing is wrong with the
/// route.
#[cfg(feature = "tower")]
pub(crate) fn request_rejected(error: &LockError) {
    event!(DEBUG, "request rejected", "distlock.error" = error);
}

/// A request was rejected because its lock is misconfigured: every such request fails.
#[cfg(feature = "tower")]
pub(crate) fn route_misconfigured(error: &LockError) {
    event!(ERROR, "the lock of a route is misconfigured", "distlock.error" = error);
}

/// A request that matches no route was handled, and so without its lock.
#[cfg(feature = "tower")]
pub(crate) fn unmatched_request_handled(lock: &dyn Display) {
    event!(
        WARN,
        "a request was handled without its lock: it matched no route and went to the fallback; \
         mount the LockLayer on routes, or lock the fallback too with LockLayer::lock_unmatched()",
        "distlock.lock" = lock
    );
}

/// The client cannot subscribe to grant notifications, so waiters poll.
pub(crate) fn unannounced() {
    event!(
        WARN,
        "cannot subscribe to the store's notifications, so waiters poll, which is slower: grant \
         the user the channels distlock:* (Redis), or name the server behind the pooler with \
         direct=host:port (PostgreSQL)"
    );
}

/// The store's URL has parameters that nothing uses.
pub(crate) fn ignored_parameters(address: &str, names: &str) {
    event!(
        WARN,
        "parameters of the store's URL are ignored: remove them; settings of locks, such as wait, \
         belong in the program",
        "distlock.address" = address,
        "distlock.parameters" = names
    );
}

/// A namespace looks like another one, as after a file with CRLF line ends.
pub(crate) fn odd_namespace(namespace: &str) {
    event!(
        ERROR,
        "the namespace has invisible characters or outer white space, so its locks do not exclude \
         those of instances that have it without them; to rename it, stop all instances first",
        "distlock.namespace" = format!("{namespace:?}")
    );
}

/// A setting of the store puts locks at risk.
pub(crate) fn store_warning(warning: &StoreWarning) {
    match warning {
        StoreWarning::Evicts { address, policy } => {
            event!(
                WARN,
                "the server may evict locks: when its memory is full, its maxmemory-policy lets \
                 it delete keys that are held, and another owner can acquire one before its holder \
                 notices; use noeviction, or a server for locks alone",
                "distlock.address" = address,
                "distlock.policy" = policy
            );
        }
        StoreWarning::Setting { address, text } => {
            event!(
                WARN,
                "the lock store needs an operator's attention",
                "distlock.address" = address,
                "distlock.reason" = text
            );
        }
    }
}
