//! Forwards metrics to each supported version of the `metrics` crate, because every version has its
//! own global recorder. No other file uses that crate.
//!
//! Panics are caught, because a recorder is user code and is mostly called from `Drop`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::name::Name;

/// Label names and their values.
pub(super) type Labels<'a> = &'a [(&'static str, Name)];

macro_rules! version {
    ($module:ident uses $metrics:ident) => {
        mod $module {
            use std::time::Duration;

            use ::$metrics::{
                Label, SharedString, Unit, counter, describe_counter, describe_gauge,
                describe_histogram, gauge, histogram,
            };

            use super::{Labels, Name};

            pub(super) fn count(metric: &'static str, labels: Labels<'_>, more: u64) {
                counter!(metric, owned(labels)).increment(more);
            }

            pub(super) fn set(metric: &'static str, labels: Labels<'_>, value: f64) {
                gauge!(metric, owned(labels)).set(value);
            }

            pub(super) fn time(metric: &'static str, labels: Labels<'_>, value: Duration) {
                histogram!(metric, owned(labels)).record(value);
            }

            pub(super) fn describe_count(metric: &'static str, text: &'static str) {
                describe_counter!(metric, text);
            }

            pub(super) fn describe_time(metric: &'static str, text: &'static str) {
                describe_histogram!(metric, Unit::Seconds, text);
            }

            pub(super) fn describe_gauge(metric: &'static str, text: &'static str) {
                describe_gauge!(metric, text);
            }

            pub(super) fn describe_time_gauge(metric: &'static str, text: &'static str) {
                describe_gauge!(metric, Unit::Seconds, text);
            }

            fn owned(labels: Labels<'_>) -> Vec<Label> {
                let value = |value: &Name| match value {
                    Name::Static(text) => SharedString::from(*text),
                    Name::Shared(text) => SharedString::from(text.clone()),
                };
                labels.iter().map(|(label, text)| Label::new(*label, value(text))).collect()
            }
        }
    };
}

version!(v0_24 uses metrics);
version!(v0_25 uses metrics_0_25);

/// Increments a counter by `more`.
pub(super) fn count(metric: &'static str, labels: Labels<'_>, more: u64) {
    guarded(|| v0_24::count(metric, labels, more));
    guarded(|| v0_25::count(metric, labels, more));
}

/// Sets a gauge.
pub(super) fn set(metric: &'static str, labels: Labels<'_>, value: f64) {
    guarded(|| v0_24::set(metric, labels, value));
    guarded(|| v0_25::set(metric, labels, value));
}

/// Records a duration in a histogram.
pub(super) fn time(metric: &'static str, labels: Labels<'_>, value: Duration) {
    guarded(|| v0_24::time(metric, labels, value));
    guarded(|| v0_25::time(metric, labels, value));
}

/// Sets the help text of a counter.
pub(super) fn describe_count(metric: &'static str, text: &'static str) {
    guarded(|| v0_24::describe_count(metric, text));
    guarded(|| v0_25::describe_count(metric, text));
}

/// Sets the help text of a histogram in seconds.
pub(super) fn describe_time(metric: &'static str, text: &'static str) {
    guarded(|| v0_24::describe_time(metric, text));
    guarded(|| v0_25::describe_time(metric, text));
}

/// Sets the help text of a gauge.
pub(super) fn describe_gauge(metric: &'static str, text: &'static str) {
    guarded(|| v0_24::describe_gauge(metric, text));
    guarded(|| v0_25::describe_gauge(metric, text));
}

/// Sets the help text of a gauge in seconds.
pub(super) fn describe_time_gauge(metric: &'static str, text: &'static str) {
    guarded(|| v0_24::describe_time_gauge(metric, text));
    guarded(|| v0_25::describe_time_gauge(metric, text));
}

fn guarded(record: impl FnOnce()) {
    let _ = catch_unwind(AssertUnwindSafe(record));
}
