//! What all of these tests use.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Released,
    Current,
}

#[track_caller]
pub(crate) fn wait(what: &str, condition: impl FnMut() -> bool) {
    testkit::eventually_blocking(what, LIMIT, condition);
}

pub(crate) const LIMIT: Duration = Duration::from_secs(60);
