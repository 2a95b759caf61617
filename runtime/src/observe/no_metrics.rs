//! A no-op replacement for `metrics.rs` without its feature.

#[cfg(feature = "tracing")]
use std::time::Duration;

use super::name::Name;

#[cfg(feature = "tracing")]
pub(super) const ENABLED: bool = false;

#[cfg(feature = "tracing")]
pub(super) fn ended(_: &Name, _: &'static str) {}

#[cfg(feature = "tracing")]
pub(super) fn waited(_: &Name, _: Duration) {}

#[cfg(feature = "tracing")]
pub(super) fn held(_: &Name, _: Duration) {}

#[cfg(feature = "tracing")]
pub(super) fn lost(_: &Name, _: &'static str) {}

pub(super) fn body_dropped(_: &Name) {}

pub(super) fn release_failed(_: &'static str) {}
