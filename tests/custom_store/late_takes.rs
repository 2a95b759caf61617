//! A take without a reply may still arrive. Guarding against that leaves no lasting load on the store.

use std::time::{Duration, UNIX_EPOCH};

use tokio::time::{Instant, sleep, timeout};

use crate::mock::{Fault, Server};
use crate::paused::paused;
use crate::{key, ms, secs};

#[test]
fn take_that_arrives_late_stays_for_at_most_as_long_as_it_was_late() {
    for late in [2, 20, 300, 7_200].map(secs) {
        paused(async {
            let server = Server::healthy();
            let store = server.store();
            let locks = store.client().await;
            store.plant("take", "k", Fault::LateOnce(late));

            locks.lock(key("k")).min_hold(DAY).try_acquire().await.unwrap_err();

            sleep(late + ms(1)).await;
            assert_eq!(server.locked_keys(), ["k"]);
            sleep(late).await;
            assert_eq!(server.locked_keys(), [""; 0], "{late:?}");
        });
    }
}

#[test]
fn hang_up_under_a_min_hold_of_a_day_costs_fewer_than_100_requests() {
    paused(async {
        let server = Server::healthy();
        let store = server.store();
        let locks = store.client().await;
        store.plant("take", "k", Fault::Hang);

        timeout(ms(10), locks.lock(key("k")).min_hold(DAY).acquire()).await.unwrap_err();

        let requests = server.requests_during(DAY - secs(60)).await;
        assert!(requests < 100, "{requests}");
    });
}

#[test]
fn refused_writes_at_a_daily_tick_leave_no_lasting_load() {
    paused(async {
        let server = Server::healthy();
        let store = server.store();
        let (locks, start) = (store.client().await, Instant::now());
        let job = locks.job(key("nightly")).every(DAY);
        store.plant("take", "nightly", Fault::Error);
        job.__clock(move || UNIX_EPOCH + 20_000 * DAY + start.elapsed()).spawn(async |_| ());
        sleep(secs(45)).await;
        store.heal();

        sleep(secs(360)).await;
        let soon = server.requests_during(secs(100)).await;
        sleep(secs(3_600)).await;
        let later = server.requests_during(secs(100)).await;

        assert!(soon < 300 && later < 30, "in 100 s: {soon} requests, and an hour later {later}");
    });
}

const DAY: Duration = Duration::from_hours(24);
