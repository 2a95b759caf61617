//! A call that did not get its lock.

use crate::error::{LockError, LockErrorKind};
use crate::observe::attempt::Attempt;

/// A refusal that metrics have not counted yet, since the call may still run unlocked.
pub(super) struct FailedCall {
    pub(super) error: LockError,
    pub(super) attempt: Attempt,
}

impl FailedCall {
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
