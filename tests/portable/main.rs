//! The library's main uses, tested through its public API and without anything from Unix.
//!
//! The tests run in real time, since the platform's clock, timers, threads and sockets are their
//! subject. `tests/README.md` has the commands.

mod attribute;
mod blocking;
mod connection;
mod layer;
mod lease;
mod proxy;
mod shutdown;
mod store;
mod waiting;

/// Makes the tests `NAME::memory` and `NAME::redis` from each `async fn NAME(Store)`.
macro_rules! on_both_stores {
    ($($name:ident),+ $(,)?) => {$(
        mod $name {
            use crate::{store::Store, waiting::run};

            #[test]
            fn memory() {
                run(super::$name(Store::memory()));
            }

            #[test]
            #[ignore = "needs DISTLOCK_TEST_REDIS_URL and --include-ignored"]
            fn redis() {
                run(super::$name(Store::redis()));
            }
        }
    )+};
}
use on_both_stores;
