//! A no-op replacement for `attempt.rs` where nothing is recorded.

use std::sync::Arc;

use super::name::Name;
use crate::error::LockError;
use crate::lease::Lease;
use crate::options::Settings;
use crate::util::clock::Clock;

#[derive(Debug)]
pub(crate) struct Attempt;

#[derive(Debug)]
pub(crate) struct HoldTimer;

impl Attempt {
    pub(crate) fn new(_: &Name, _: &str, _: Clock, _: &Settings) -> Self {
        Self
    }

    pub(crate) fn not_begun(_: Option<Name>) -> Self {
        Self
    }

    #[allow(clippy::needless_pass_by_ref_mut, reason = "as in `attempt.rs`")]
    pub(crate) fn set_aside(&mut self) {}

    pub(crate) fn acquired(self, _: &Arc<Lease>) -> HoldTimer {
        HoldTimer
    }

    pub(crate) fn refused(self, _: &LockError) {}

    pub(crate) fn runs_unlocked(self) {}
}

impl HoldTimer {
    pub(crate) fn none() -> Self {
        Self
    }
}
