//! The warnings about calls that protect less than their callers expect.

use crate::error::LockError;
use crate::observe::burst::Burst;

/// A shutdown has refused a call inside the locked function that holds `outer`.
pub(crate) fn nested_call_refused(outer: &str, error: &LockError) {
    if within_limit!(
        WARN,
        "the shutdown refused more calls inside locked functions",
        "distlock.calls"
    ) {
        event!(
            WARN,
            "the shutdown refused a lock inside a running locked function, whose work may be half \
             done: wrap the outermost call in distlock::tasks::finish, so that LockClient::serve \
             waits for it. If serve already waits for it, allow a longer grace period",
            "distlock.outer_key" = outer,
            "distlock.error" = error
        );
    }
}
