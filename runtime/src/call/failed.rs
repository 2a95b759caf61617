//! A call that did not get its lock.

use std::sync::Arc;

use crate::error::{LockError, LockErrorKind};
use crate::hold::caller::Caller;
use crate::observe::attempt::Attempt;
use crate::observe::overload::Unserved;

/// A refusal that metrics have not counted yet, since the call may still run unlocked.
pub(super) struct FailedCall {
    pub(super) error: LockError,
    pub(super) attempt: Attempt,
}

impl FailedCall {
    /// The refusal of a `caller`, which the log and the page for operators learn of.
    pub(super) fn of(caller: &Caller, error: LockError, attempt: Attempt) -> Self {
        let client = caller.client();
        if error.kind() == LockErrorKind::Backend {
            client.outages.call_failed(&error);
        }
        client.recent.refused(&error, caller.settings());
        if let Some(key) = error.key().filter(|_| error.is_busy()) {
            let is_full = error.kind() == LockErrorKind::QueueFull;
            let why = if is_full { Unserved::QueueFull } else { Unserved::TimedOut };
            caller.note_overload(key, why);
        }
        Self { error, attempt }
    }

    /// A `wait` that ended unanswered was for a busy key if the try before it had found a `holder`.
    pub(super) fn behind(mut self, holder: Option<Arc<str>>) -> Self {
        if holder.is_some() && self.error.kind() == LockErrorKind::Timeout && !self.error.is_busy()
        {
            self.error = self.error.with_owner(holder).busy();
        }
        self
    }

    /// Adds to a `Timeout` that the call had `got` so many of `all` its keys.
    pub(super) fn after(mut self, got: usize, all: usize) -> Self {
        if self.error.kind() == LockErrorKind::Timeout && all > 1 {
            self.error = self.error.continued(&format!("; the call got {got} of its {all} keys"));
        }
        self
    }
}

/// An error that is not counted: there is no name, or each key was counted already.
impl From<LockError> for FailedCall {
    fn from(error: LockError) -> Self {
        Self { error, attempt: Attempt::not_begun(None) }
    }
}
