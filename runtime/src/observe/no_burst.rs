//! A replacement for `burst.rs` without the feature `tracing`: there are no messages to count, and
//! no thread is started to sum them up.

pub(super) struct Burst;

impl Burst {
    pub(super) const fn new() -> Self {
        Self
    }

    pub(super) fn allows(&self, _log_summary: fn(usize)) -> bool {
        false
    }
}
