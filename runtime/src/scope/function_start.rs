//! Lets [`finish`](crate::tasks::finish) detect that a locked function began while it polled its
//! inner future. From then on, that future must run to its end even if its caller drops it.

use std::cell::Cell;

thread_local! {
    /// Read only by a [`Lookout`], which clears it when it is created. So `note` can set it without
    /// checking whether a `Lookout` exists.
    static HAS_BEGUN: Cell<bool> = const { Cell::new(false) };
}

/// Notes that a locked function begins, or that an acquire returns a guard.
#[inline]
pub(crate) fn note() {
    HAS_BEGUN.set(true);
}

/// Detects whether a locked function begins on this thread while this value lives. Lookouts can nest:
/// the outer one also detects whatever the inner one does.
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
