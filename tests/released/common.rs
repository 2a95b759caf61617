//! What all of these tests use.

use std::env;
use std::sync::LazyLock;
use std::time::Duration;

/// The commit whose clients play beside today's.
pub(crate) static RELEASE: LazyLock<String> = LazyLock::new(|| {
    env::var("DISTLOCK_RELEASE").unwrap_or_else(|_| include_str!("last_release").trim().to_owned())
});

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
