//! A no-op replacement for `metrics.rs` without its feature.

use std::time::Duration;

use super::name::Name;

pub(super) const ENABLED: bool = false;

pub(super) fn ended(_: &Name, _: &'static str) {}

pub(super) fn waited(_: &Name, _: Duration) {}

pub(super) fn held(_: &Name, _: Duration) {}

pub(super) fn lost(_: &Name, _: &'static str) {}

pub(super) fn function_dropped(_: &Name) {}

pub(super) fn release_failed(_: &'static str) {}
