//! Tells [`finish`](crate::finish) that a locked function has begun during its poll.

use std::cell::Cell;

thread_local! {
    /// Has a meaning only under a [`Lookout`], which clears it first. So a call sets it without
    /// asking whether anybody looks.
    static HAS_BEGUN: Cell<bool> = const { Cell::new(false) };
}

/// Notes that a locked function begins, or that a guard is returned.
#[inline]
pub(crate) fn note() {
    HAS_BEGUN.set(true);
}

/// Sees the locked functions that begin on this thread until it is dropped. A lookout around it sees
/// them too.
pub(crate) struct Lookout {
    had_begun: bool,
}

impl Lookout {
    pub(crate) fn new() -> Self {
        Self { had_begun: HAS_BEGUN.replace(false) }
    }

    /// Whether a locked function has begun since [`new`](Self::new).
    pub(crate) fn end(self) -> bool {
        HAS_BEGUN.get()
    }
}

impl Drop for Lookout {
    fn drop(&mut self) {
        HAS_BEGUN.set(self.had_begun || HAS_BEGUN.get());
    }
}
