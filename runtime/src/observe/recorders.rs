//! Forwards metrics to each supported version of the `metrics` crate, because every version has its
//! own global recorder. No other file uses that crate.

use std::time::Duration;

use super::guarded::guarded;
use super::name::Name;

/// Label names and their values.
pub(super) type Labels<'a> = &'a [(&'static str, Name)];

/// Runs `$record` once for each version of the crate, which it names `version`.
macro_rules! in_each_version {
    ($record:expr) => {
        guarded(|| {
            use ::metrics as version;
            $record;
        });
        guarded(|| {
            use ::metrics_0_25 as version;
            $record;
        });
    };
}

/// Converts [`Labels`] to the types of `version`.
macro_rules! owned {
    ($labels:ident) => {
        Vec::from_iter($labels.iter().map(|(label, value)| match value {
            Name::Static(text) => version::Label::new(*label, *text),
            Name::Shared(text) => version::Label::new(*label, text.clone()),
        }))
    };
}

/// Increments a counter by `more`.
pub(super) fn count(metric: &'static str, labels: Labels<'_>, more: u64) {
    in_each_version!(version::counter!(metric, owned!(labels)).increment(more));
}

/// Sets a gauge.
pub(super) fn set(metric: &'static str, labels: Labels<'_>, value: f64) {
    in_each_version!(version::gauge!(metric, owned!(labels)).set(value));
}

/// Records a duration in a histogram.
pub(super) fn time(metric: &'static str, labels: Labels<'_>, value: Duration) {
    in_each_version!(version::histogram!(metric, owned!(labels)).record(value));
}

/// Sets the help text of a counter.
pub(super) fn describe_count(metric: &'static str, text: &'static str) {
    in_each_version!(version::describe_counter!(metric, text));
}

/// Sets the help text of a histogram in seconds.
pub(super) fn describe_time(metric: &'static str, text: &'static str) {
    in_each_version!(version::describe_histogram!(metric, version::Unit::Seconds, text));
}

/// Sets the help text of a gauge.
pub(super) fn describe_gauge(metric: &'static str, text: &'static str) {
    in_each_version!(version::describe_gauge!(metric, text));
}

/// Sets the help text of a gauge in seconds.
pub(super) fn describe_time_gauge(metric: &'static str, text: &'static str) {
    in_each_version!(version::describe_gauge!(metric, version::Unit::Seconds, text));
}
