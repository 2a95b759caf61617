//! Decides when a command must stop, so that it is dead before its lock can pass to somebody else.

use std::future::pending;
use std::time::Duration;

use distlock::__private::Expiry;
use distlock::{HeldLock, LockClient};
use tokio::time::sleep;

/// How long a lock is valid after each renewal. On ZooKeeper the session decides that, whatever
/// lease was `asked` for.
pub(super) fn granted_lease(locks: &LockClient, asked: Duration) -> Duration {
    match locks.__expiry() {
        Expiry::WithSession(granted) => granted,
        Expiry::WithLease | Expiry::WithProcess => asked,
    }
}

/// Waits until the lock is lost or its renewal is overdue. Returns how long the command has to
/// exit.
pub(super) async fn until_at_risk(lock: Option<&HeldLock>, lease: Duration) -> Duration {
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

/// How long a command has to exit once its lock is lost. A forced unlock allows half a second.
pub(super) const AFTER_LOSS: Duration = Duration::from_millis(250);

/// Limits each sleep, since timers pause while the machine is suspended but leases do not.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);
