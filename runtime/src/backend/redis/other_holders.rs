//! Guesses whether a shared or limited lock has other holders.

use std::sync::atomic::{AtomicU8, Ordering};

/// A free lock is cheapest to take by `SET`, but where others hold it that is a round trip in vain.
/// So after such a `SET` the next acquires go straight to the script.
///
/// Counts those that are left. Relaxed: a wrong guess only costs time.
#[derive(Debug, Default)]
pub(crate) struct OtherHolders(AtomicU8);

impl OtherHolders {
    /// Records that a `SET` has found holders that may have room for more.
    pub(crate) fn note_seen(&self) {
        self.0.store(EXPECTED_FOR, Ordering::Relaxed);
    }

    /// Whether this acquire should expect other holders.
    pub(crate) fn are_expected(&self) -> bool {
        let one_less = |left: u8| left.checked_sub(1);
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less).is_ok()
    }
}

/// At most one acquire in so many takes two round trips.
const EXPECTED_FOR: u8 = 100;
