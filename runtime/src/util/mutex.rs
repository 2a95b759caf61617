//! A mutex that ignores poisoning.

#[cfg(not(feature = "__simulator"))]
pub(crate) use std::sync::MutexGuard;
use std::sync::{self, PoisonError};

#[cfg(feature = "__simulator")]
pub(crate) use super::mutex_order::MutexGuard;

/// The mutex of `std`, which stays usable after a thread has panicked while holding it.
///
/// Such a panic would be a bug in this library. Passing it on would take down every later call, and
/// the renewals of all locks with them. So each update must leave the data consistent.
#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    // `mutex_sleeps.rs` tells the places that lock a mutex apart by their callers.
    #[cfg_attr(feature = "__simulator", track_caller)]
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        #[cfg(feature = "__simulator")]
        return MutexGuard::recording(lock);
        #[cfg(not(feature = "__simulator"))]
        lock()
    }
}
