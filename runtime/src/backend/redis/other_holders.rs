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
        let left = self.0.load(Ordering::Relaxed);
        if left > 0 {
            // No retry: if concurrent acquires count as one, the guess only lasts a little longer.
            let _ = self.0.compare_exchange(left, left - 1, Ordering::Relaxed, Ordering::Relaxed);
        }
        left > 0
    }
}

/// At most one acquire in so many takes two round trips.
const EXPECTED_FOR: u8 = 100;
