//! Lets the project's tests end the drivers of their `LockClient`s.
//!
//! A driver outlives its `LockClient` while a release is owed, at most until the lease ends. That is
//! right for a server that may come back. A test's server never does, so without this, the drivers of
//! finished tests would pile up with their threads and sockets.

use std::cell::OnceCell;
use std::sync::{Arc, Weak};

/// Declares that the calling thread runs a test. If it builds a `LockClient` from now on, that
/// `LockClient`'s driver gives up its work once the thread has ended and the `LockClient` is closed.
pub fn end_drivers_with_this_thread() {
    TEST.with(|test| _ = test.get_or_init(Arc::default));
}

/// The test that has built a `LockClient`, if any has.
#[derive(Debug)]
pub(crate) struct TestScope(Option<Weak<()>>);

impl TestScope {
    pub(crate) fn current() -> Self {
        Self(TEST.try_with(|test| test.get().map(Arc::downgrade)).unwrap_or_default())
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.as_ref().is_some_and(|test| test.strong_count() == 0)
    }
}

thread_local! {
    static TEST: OnceCell<Arc<()>> = const { OnceCell::new() };
}
