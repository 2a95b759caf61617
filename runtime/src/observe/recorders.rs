//! The recorders that a program may have installed: one for each version of the crate `metrics`, which
//! hears nothing of what is recorded through another one. The only file that names that crate.
//!
//! A recorder is code of the user's, and most of this runs in a `Drop`: so its panics are caught.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::name::Name;

/// Names and values.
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

/// Counts so many more.
pub(super) fn count(metric: &'static str, labels: Labels<'_>, more: u64) {
    guarded(|| v0_24::count(metric, labels, more));
    guarded(|| v0_25::count(metric, labels, more));
}

/// Notes what is so now.
pub(super) fn set(metric: &'static str, labels: Labels<'_>, value: f64) {
    guarded(|| v0_24::set(metric, labels, value));
    guarded(|| v0_25::set(metric, labels, value));
}

/// Notes how long something took.
pub(super) fn time(metric: &'static str, labels: Labels<'_>, value: Duration) {
    guarded(|| v0_24::time(metric, labels, value));
    guarded(|| v0_25::time(metric, labels, value));
}

/// Says what a counter means.
pub(super) fn describe_count(metric: &'static str, text: &'static str) {
    guarded(|| v0_24::describe_count(metric, text));
    guarded(|| v0_25::describe_count(metric, text));
}

/// Says what a time means.
pub(super) fn describe_time(metric: &'static str, text: &'static str) {
    guarded(|| v0_24::describe_time(metric, text));
    guarded(|| v0_25::describe_time(metric, text));
}

/// Says what a number means that rises and falls.
pub(super) fn describe_gauge(metric: &'static str, text: &'static str) {
    guarded(|| v0_24::describe_gauge(metric, text));
    guarded(|| v0_25::describe_gauge(metric, text));
}

/// Says what a time means that is so now.
pub(super) fn describe_time_gauge(metric: &'static str, text: &'static str) {
    guarded(|| v0_24::describe_time_gauge(metric, text));
    guarded(|| v0_25::describe_time_gauge(metric, text));
}

fn guarded(record: impl FnOnce()) {
    let _ = catch_unwind(AssertUnwindSafe(record));
}
