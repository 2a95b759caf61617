//! A no-op replacement for `duty.rs` without the feature `metrics`.

use std::time::Duration;

use super::name::Name;

pub(crate) struct DutyMeter;

impl DutyMeter {
    pub(crate) fn leader(_: Name) -> Self {
        Self
    }

    pub(crate) fn job(_: Name) -> Self {
        Self
    }

    pub(crate) fn count(&self, _: &'static str, _: usize) {}

    pub(crate) fn set_state(&self, _: &'static str) {}

    pub(crate) fn set_ticks(&self, _: Option<Duration>, _: Option<Duration>) {}

    pub(crate) fn set_success(&self, _: Duration, _: Duration) {}
}
