//! Cells that pass the outcome of an acquire to a locked function.
//!
//! The macros build that function's future or closure before the lock is acquired, so it cannot capture
//! the outcome. It captures these cells instead, and the acquire fills them.

use std::sync::{Arc, OnceLock};

use super::entries::Entries;
use crate::error::LockError;
use crate::scope::held::HeldLock;
use crate::util::mutex::Mutex;

/// Passes the acquired lock to the locked function.
#[derive(Debug)]
pub struct HeldCell(Arc<OnceLock<HeldLock>>);

/// Passes the error of a refused lock to a locked function that calls the fallback itself.
#[derive(Debug)]
pub struct RefusalCell(Arc<Mutex<Option<LockError>>>);

/// The writing ends of the cells that the locked function has asked for.
#[derive(Debug, Default)]
pub(crate) struct Cells {
    held: Option<Arc<OnceLock<HeldLock>>>,
    refusal: Option<Arc<Mutex<Option<LockError>>>>,
}

impl HeldCell {
    /// The lock that the locked function runs under.
    ///
    /// # Panics
    ///
    /// If the cell is empty. For a locked function that may run unlocked, the macros call
    /// [`held_if_locked`](Self::held_if_locked).
    #[must_use]
    pub fn held(self) -> HeldLock {
        self.held_if_locked().expect("a function that cannot run unlocked has a lock")
    }

    /// The lock that the locked function runs under, if there is one.
    #[must_use]
    pub fn held_if_locked(self) -> Option<HeldLock> {
        self.0.get().cloned()
    }
}

impl RefusalCell {
    /// The error, if the lock was refused. The locked function must then only call its fallback.
    #[must_use]
    pub fn take(self) -> Option<LockError> {
        self.0.lock().take()
    }
}

impl Cells {
    pub(crate) fn held(&mut self) -> HeldCell {
        HeldCell(Arc::clone(self.held.get_or_insert_default()))
    }

    pub(crate) fn refusal(&mut self) -> RefusalCell {
        RefusalCell(Arc::clone(self.refusal.get_or_insert_default()))
    }

    /// Tells the locked function of its lock.
    pub(crate) fn tell(&self, entries: &Entries) {
        if let Some(cell) = &self.held
            && let Some(held) = entries.held_if_locked()
        {
            // An acquire finishes once, so the cell is empty.
            let _ = cell.set(held);
        }
    }

    /// Passes the error to the locked function, or returns it if the locked function has no cell for
    /// it.
    pub(crate) fn refuse(&self, error: LockError) -> Result<(), LockError> {
        let Some(refusal) = &self.refusal else { return Err(error) };
        *refusal.lock() = Some(error);
        Ok(())
    }
}
