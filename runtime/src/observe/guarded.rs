//! Keeps a panic of the program's subscriber or recorder from the locks.
//!
//! Both are called from `Drop`, where a panic would skip a clean-up or abort the process. Even the
//! usual subscribers panic there, if their thread is ending and its thread-locals are gone.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Returns `None` if `report` panics, which the panic hook has shown by then.
#[inline]
pub(super) fn guarded<T>(report: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(report)).ok()
}
