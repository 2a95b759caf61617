//! Time limits, and waiting for conditions. The test kit has similar helpers, but needs Unix.

use std::time::Duration;

use tokio::runtime::Builder;
use tokio::time::{Instant, sleep};

/// A lease that a test can outlast. A renewal may still be four seconds late on a busy machine.
pub(crate) const SHORT_LEASE: Duration = Duration::from_secs(6);

/// A time within which a [`SHORT_LEASE`] expires unless it is renewed.
pub(crate) const BEYOND_SHORT_LEASE: Duration = Duration::from_secs(9);

/// Longer than a test may take.
pub(crate) const LONG: Duration = Duration::from_mins(5);

/// Runs `test` on a runtime with two workers, and fails it if it hangs.
pub(crate) fn run(test: impl Future<Output = ()>) {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        // Not `timeout`, whose last poll would complete a test that has missed a wake-up.
        tokio::select! {
            biased;
            () = sleep(TEST_LIMIT) => panic!("the test did not end within {TEST_LIMIT:?}"),
            () = test => {}
        }
    });
}

/// Waits until `condition` is true. It fails before [`run`] would, so that the message has `what`.
pub(crate) async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let (start, limit) = (Instant::now(), TEST_LIMIT / 2);
    while !condition().await {
        assert!(start.elapsed() < limit, "not within {limit:?}: {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

const TEST_LIMIT: Duration = Duration::from_mins(1);
