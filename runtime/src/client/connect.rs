//! What a service does at its start, while its store may be starting too: connecting and migrating.

use std::mem;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::retry::{LONGEST_PAUSE, until_answered};
use crate::backend::StoreErrorKind;
use crate::error::{LockError, LockErrorKind};
use crate::hold::refusal;
use crate::observe::telemetry;
use crate::state::ClientState;

/// Opens the connection of the calling runtime, and then that for renewals, within `wait`. If `wait`
/// is zero, tries each once.
///
/// In this order, because a store may have room for only one more connection, and renewals can
/// borrow a caller's.
pub(super) async fn connect(state: &ClientState, wait: Duration) -> Result<(), LockError> {
    if wait.is_zero() {
        state.channel().await.map_err(refusal::store)?;
        return connect_driver(state).await;
    }
    let start = Instant::now();
    connect_caller(state, wait).await?;
    // If the time is up, the driver goes on connecting in the background.
    timeout(wait.saturating_sub(start.elapsed()), connect_driver(state)).await.unwrap_or(Ok(()))
}

/// Migrates, and retries until `wait` has elapsed. `wait` cuts no attempt short: one may rightly take
/// longer, behind another instance that migrates, and each has the store's own timeouts.
pub(super) async fn migrate(state: &ClientState, wait: Duration) -> Result<(), LockError> {
    let start = Instant::now();
    let attempt = || async {
        let migrated = state.backend.migrate().await;
        state.log_warnings();
        migrated
    };
    let mut is_first = true;
    let migrating = until_answered(attempt, |error| {
        let left = wait.checked_sub(start.elapsed()).filter(|left| !left.is_zero())?;
        if mem::take(&mut is_first) {
            telemetry::first_attempt_failed(&error.message);
        }
        Some(left)
    });
    migrating.await.map_err(|error| match error.kind {
        StoreErrorKind::Unavailable => name_wait(refusal::store(error), wait),
        StoreErrorKind::Foreign | StoreErrorKind::Permanent => refusal::store(error),
    })
}

/// Retries until `wait` has elapsed. Permanent errors, such as a wrong password, are not retried.
async fn connect_caller(state: &ClientState, wait: Duration) -> Result<(), LockError> {
    let mut last = None;
    let attempt = || state.channel();
    let connecting = until_answered(attempt, |error| {
        if last.replace(error.clone()).is_none() {
            telemetry::first_attempt_failed(&error.message);
        }
        Some(LONGEST_PAUSE)
    });
    match (timeout(wait, connecting).await, last) {
        (Ok(outcome), _) => outcome.map(drop).map_err(refusal::store),
        (Err(_), Some(error)) => Err(name_wait(refusal::store(error), wait)),
        (Err(_), None) => {
            let text = format!("the lock store did not answer within {wait:?}");
            Err(name_wait(LockError::new(LockErrorKind::Backend, text), wait))
        }
    }
}

/// Adds the advice to raise `wait`. The store's own error may mention `connect_timeout`, but
/// raising that alone does not help if `wait` ends first, as it does with a slow DNS lookup.
fn name_wait(error: LockError, wait: Duration) -> LockError {
    error.continued(&format!("; if connecting needs more time, raise `wait`, which is {wait:?}"))
}

/// Has the driver open its channel, if renewals need one. Returns once that has succeeded or failed.
async fn connect_driver(state: &ClientState) -> Result<(), LockError> {
    if !state.renews_on_own_thread() || state.may_write().is_err() {
        return Ok(());
    }
    state.own_driver(&mut state.table()).map_err(refusal::store)?;
    state.update(|table| table.want_connection(state.now()));
    let tried = state.wait_until(&state.connection_tried, |table| !table.is_connecting());
    tried.await;
    Ok(())
}
