//! Leaving a lock to another process.

use std::sync::Arc;
use std::time::Duration;

use super::takeover::Takeover;
use super::{EndState, Hold, PendingRelease};
use crate::backend::Lock;
use crate::error::{LockError, LockErrorKind};
use crate::lease::Ended;
use crate::protocol::hold::End;

impl Hold {
    /// Ends the hold and transfers its lock to `heir`, an owner that no process uses yet, with a
    /// lease of `within`.
    ///
    /// Awaits: the answer of the store. If this is dropped or fails, the lock is released in the background.
    pub(crate) async fn detach(
        mut self,
        heir: Arc<str>,
        within: Duration,
    ) -> Result<(), LockError> {
        let key = Arc::clone(self.lease.key());
        if let Err(reason) = self.client.capabilities.detach {
            return Err(LockError::config(reason).with_key(&key));
        }
        if let Some(ended) = self.end_without_passing_on() {
            return Err(ended.error(&self.lease, false));
        }
        let (client, former) = (Arc::clone(&self.client), Arc::clone(&self.lease.lock().owner));
        // The key must stay for at least the rest of `min_hold`.
        let within = within.max(self.lease.stays_for());
        let lock = Lock::new(Arc::clone(&key), heir);
        let until = self.lease.deadline();
        match Takeover::begin(&client, Some(&former), lock, within, until).await {
            Ok(takeover) => {
                takeover.leave().await;
                self.pending = PendingRelease::None;
                Ok(())
            }
            Err(refused) => Err(refused.or_lost(|owner| {
                Ended::Lost(End::Taken).error(&self.lease, false).with_owner(owner)
            })),
        }
    }

    /// Invalidates the hold and stops its renewals. If it had already ended, returns how.
    fn end_without_passing_on(&mut self) -> Option<Ended> {
        let (lease, id) = (&self.lease, self.id);
        let (ended, confirmed) = self.client.update(|table| {
            let now = lease.now();
            let ended = lease.over_at(now);
            lease.release();
            (ended, table.watchdog.remove(id, now))
        });
        self.note_end(EndState::Begun(ended), confirmed.map(|confirmed| confirmed.granted));
        ended
    }
}

/// The error for detaching a guard while other code still runs under its lock.
pub(crate) fn still_entered(key: &Arc<str>) -> LockError {
    let text = "the lock cannot be detached while other code runs under it: wait for nested calls and \
                for tasks that use its scope, and detach the guard of the outermost call";
    LockError::new(LockErrorKind::Config, text).with_key(key)
}
