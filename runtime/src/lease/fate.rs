//! What the loss of a lock means for the function that took it, as the warning `lock lost` words it.

use std::sync::atomic::{AtomicU8, Ordering};

use crate::protocol::hold::Loss;

/// What becomes of a function if its lock is lost now.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fate {
    /// Nothing stops it: it has `signal`, is synchronous, holds a guard, or has not begun.
    RunsOn,
    Cancelled,
    /// It has inherited `signal`, which does not cover its own `max_hold`.
    CancelledAtLimit,
    Finished,
}

/// The [`Fate`] of one hold's function. The watchdog often finds a loss first, and cannot ask the function.
///
/// Relaxed, since it only decides the wording of a loss.
#[derive(Debug)]
pub(crate) struct FateCell(AtomicU8);

impl FateCell {
    pub(crate) fn new() -> Self {
        Self(AtomicU8::new(Fate::RunsOn as u8))
    }

    #[inline]
    pub(crate) fn set(&self, fate: Fate) {
        self.0.store(fate as u8, Ordering::Relaxed);
    }

    /// Records that the function has given its lock up. One that was cancelled stays so.
    #[inline]
    pub(crate) fn finish(&self) {
        if self.0.load(Ordering::Relaxed) == Fate::RunsOn as u8 {
            self.set(Fate::Finished);
        }
    }

    /// The words for the field `distlock.function`.
    pub(crate) fn text(&self, loss: Loss) -> &'static str {
        let fate = self.0.load(Ordering::Relaxed);
        let is = |other: Fate| fate == other as u8;
        if is(Fate::Cancelled) || is(Fate::CancelledAtLimit) && loss == Loss::Limit {
            "is cancelled"
        } else if is(Fate::Finished) {
            "had finished, or never began"
        } else {
            "runs on, if it has begun"
        }
    }
}
