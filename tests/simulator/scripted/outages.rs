//! Failed requests that do not prove that the store is unavailable.

use futures_util::FutureExt;
use tokio::time::sleep;

use crate::network::{Fault, play};
use crate::{key, ms, seconds};

/// Another connection still answers, so the try-lock is sent again. In an outage it would fail, and
/// `run_unlocked` would run its function without the lock.
#[test]
fn cut_connection_is_no_outage_however_long_its_caller_was_frozen() {
    for frozen_for in [ms(0), seconds(5)] {
        play(async |network| {
            let client = network.client().await;
            network.next("acquire", Fault::Lost);
            let mut call = Box::pin(client.lock(key()).wait(ms(0)).acquire());
            assert!(call.as_mut().now_or_never().is_none());
            assert_eq!(network.requests().last(), Some(&"acquire"));

            sleep(frozen_for).await;

            let outcome = call.await;
            assert!(outcome.is_ok(), "frozen for {frozen_for:?}: {outcome:?}");
        });
    }
}
