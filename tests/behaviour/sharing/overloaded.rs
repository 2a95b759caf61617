//! More readers and writers than a key can serve in their order of arrival.

use std::cell::Cell;
use std::time::Duration;

use distlock::LockClient;
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::common::{LockText, ms};

/// For 30 seconds, starts ten quick writes a second, and `reads` reads before each of them. Returns how many
/// reads and writes are served.
async fn served(client: &LockClient, reads: u64, read: Duration) -> (usize, usize) {
    let is_write = |number: u64| number % (reads + 1) == reads;
    let (readers, writers) = (Cell::new(0), Cell::new(0));
    let call = async |number: u64| {
        sleep(ms(number * 100 / (reads + 1))).await;
        let (request, inside, time) = if is_write(number) {
            (client.on("report"), &writers, ms(5))
        } else {
            (client.on("report").shared(), &readers, read)
        };
        let outcome = request.run(async |_| {
            inside.update(|count| count + 1);
            assert!(writers.get() == 0 || writers.get() + readers.get() == 1);
            sleep(time).await;
            inside.update(|count| count - 1);
        });
        outcome.await.inspect_err(|error| assert!(error.is_busy(), "{error}")).is_ok()
    };
    let outcomes = join_all((0..300 * (reads + 1)).map(call)).await;
    let served = (0..).zip(outcomes).filter_map(|(number, is_served)| is_served.then_some(number));
    let (writes, reads): (Vec<_>, Vec<_>) = served.partition(|number| is_write(*number));
    println!("reads of {read:?}: {} readers and {} writers", reads.len(), writes.len());
    (reads.len(), writes.len())
}

#[tokio::test(start_paused = true)]
async fn writers_are_served_among_a_hundred_readers_a_second() {
    let (readers, writers) = served(&LockClient::in_memory(), 10, ms(1_000)).await;

    assert!(readers > 2_700 && writers > 270, "{readers} of 3 000 and {writers} of 300");
}

#[tokio::test(start_paused = true)]
async fn slow_readers_and_frequent_writers_are_both_served() {
    for (read, least_writers) in [(300, 270), (1_000, 270), (2_000, 100)] {
        let (readers, writers) = served(&LockClient::in_memory(), 1, ms(read)).await;

        assert!(
            readers >= 270 && writers >= least_writers,
            "{read} ms: {readers} and {writers} of 300"
        );
    }
}
