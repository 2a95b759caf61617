//! The pause in which a `LockClient` takes no lock, after Redis has restarted without its data.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::network::play;
use crate::{key, seconds};

/// The manual promises that a try-lock waits out up to two pauses. The call's timer ends before a pause
/// does on the slow clock, so the call meets the same pause again. That is not a third pause.
#[test]
fn try_lock_waits_out_two_pauses_though_its_timer_ends_early() {
    play(async |network| {
        let redis = network.redis();
        let client = redis.client().await;
        network.slow_down_clock();
        redis.restart();
        let call = tokio::spawn(client.lock(key()).try_acquire());
        sleep(PAUSE / 2).await;
        assert!(!call.is_finished(), "the try-lock has not waited for the first pause");
        redis.restart();
        let restarted_at = Instant::now();

        let guard = call.await.unwrap().expect("the store is healthy after two pauses");

        assert!(guard.is_some(), "nobody holds the lock");
        let waited = restarted_at.elapsed();
        assert!((PAUSE..2 * PAUSE).contains(&waited), "{waited:?} after the second restart");
    });
}

/// The length of a pause, as the manual's page on outages gives it.
const PAUSE: Duration = seconds(2);
