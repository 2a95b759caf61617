//! More readers and writers than a key can serve in their order of arrival.

use std::cell::Cell;
use std::time::Duration;

use distlock::LockClient;
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::common::{LockText, ms};

/// Starts ten reads and ten quick writes a second, in turns. Returns how many of the 300 of each are served.
async fn served(client: &LockClient, read: Duration) -> (usize, usize) {
    let (readers, writers) = (Cell::new(0), Cell::new(0));
    let call = async |number: u64| {
        sleep(ms(number * 50)).await;
        let (request, inside, time) = match number % 2 {
            0 => (client.on("report").shared(), &readers, read),
            _ => (client.on("report"), &writers, ms(5)),
        };
        let outcome = request.run(async |_| {
            inside.update(|count| count + 1);
            assert!(writers.get() == 0 || writers.get() + readers.get() == 1);
            sleep(time).await;
            inside.update(|count| count - 1);
        });
        outcome.await.inspect_err(|error| assert!(error.is_busy(), "{error}")).is_ok()
    };
    let outcomes = join_all((0..600).map(call)).await;
    let count = |first: usize| outcomes[first..].iter().step_by(2).filter(|it| **it).count();
    println!("reads of {read:?}: {} readers and {} writers", count(0), count(1));
    (count(0), count(1))
}

#[tokio::test(start_paused = true)]
async fn slow_readers_and_frequent_writers_are_both_served() {
    for (read, least_writers) in [(300, 270), (1_000, 270), (2_000, 100)] {
        let (readers, writers) = served(&LockClient::in_memory(), ms(read)).await;

        assert!(
            readers >= 270 && writers >= least_writers,
            "{read} ms: {readers} and {writers} of 300"
        );
    }
}
