//! A `LockClient` whose clock lags behind tokio's does not blame the store for that.

use std::pin::pin;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind};

use super::latency::{Conditions, set_conditions};
use crate::common::{LONG, LockText, ms, poll_once};

/// The queue for slots drops a caller whose `wait` is over by tokio's clock. By the clock of its
/// `LockClient`, that caller still has time left.
#[tokio::test(start_paused = true)]
async fn wait_that_ends_in_the_queue_for_slots_is_a_timeout() {
    set_conditions(Conditions { round_trip: ms(100), slots: Some(1), clock_slowdown: 2 });
    let client = LockClient::builder().memory_store(MemoryStore::new()).build().unwrap();
    // Connects, so that the first poll of each call below takes it to the slots.
    client.on("warm").wait(LONG).run(|_| async {}).await.unwrap();
    let mut first = pin!(client.on("first").wait(LONG).acquire());
    let mut second = pin!(client.on("second").wait(ms(80)).acquire());
    assert!(poll_once(first.as_mut()).await.is_pending());
    assert!(poll_once(second.as_mut()).await.is_pending());

    // This reply frees the only slot. The second call is not polled meanwhile, so the queue drops it
    // before it can notice its own timer.
    let _guard = first.await.unwrap();
    let error = second.await.unwrap_err();

    assert_eq!((error.kind(), error.is_busy()), (LockErrorKind::Timeout, false), "{error}");
}
