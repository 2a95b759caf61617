//! The gauges that a scrape returns while locks are held and waited for, with a real exporter.
//!
//! The exporter drops any series that is idle for a few seconds.

use std::sync::LazyLock;
use std::time::Duration;

use distlock::{LockClient, lock_key};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use metrics_util::MetricKindMask;
use testkit::eventually;
use tokio::time::sleep;

static EXPORTER: LazyLock<PrometheusHandle> = LazyLock::new(|| {
    let builder = PrometheusBuilder::new().idle_timeout(MetricKindMask::ALL, Some(FORGETS_AFTER));
    let times = Matcher::Prefix("distlock_".to_owned());
    builder.set_buckets_for_metric(times, &[0.1, 1.0]).unwrap().install_recorder().unwrap()
});

const FORGETS_AFTER: Duration = Duration::from_secs(5);

/// The timeout for events that should happen within a second or two.
const SOON: Duration = Duration::from_secs(30);

/// The value of a series. `None` if the scrape does not have it.
fn scraped(series: &str) -> Option<f64> {
    let scrape = EXPORTER.render();
    let value = scrape.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.map(|value| value.parse().unwrap())
}

/// Starts the exporter before the client, as a service does.
fn client() -> LockClient {
    LazyLock::force(&EXPORTER);
    LockClient::in_memory()
}

#[tokio::test]
async fn age_of_a_hold_grows_while_its_locked_function_only_sleeps_and_is_gone_after_its_end() {
    if testkit::ran_in_own_process() {
        return;
    }
    let age = || scraped(r#"distlock_oldest_hold_seconds{lock="sleeper"}"#);
    let locks = client();
    let body = tokio::spawn(locks.lock(lock_key!("sleeper")).run(|_| sleep(SOON)));

    // Keep checking for longer than the exporter's idle timeout.
    let mut last = 0.0;
    while last < 2.0 * FORGETS_AFTER.as_secs_f64() {
        let before = last;
        eventually("it is older", SOON, async || {
            last = age().unwrap_or(last);
            last > before
        })
        .await;
    }
    assert_eq!(scraped(r#"distlock_held{lock="sleeper"}"#), Some(1.0));
    body.abort();

    eventually("it is gone", SOON, async || age().unwrap_or(0.0) == 0.0).await;
    assert_eq!(scraped(r#"distlock_held{lock="sleeper"}"#).unwrap_or(0.0), 0.0);
}

/// Counters must start at zero. The first lost lock is often the only loss, and a series that
/// starts at 1 shows no increase.
#[tokio::test]
async fn events_of_a_known_name_are_there_before_the_first_one() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client();
    locks.lock(lock_key!("first")).run(|_| async {}).await.unwrap();
    let lost = || scraped(r#"distlock_lost_total{lock="first",cause="taken"}"#);
    let unlocked = || scraped(r#"distlock_acquires_total{lock="first",outcome="unlocked"}"#);
    let gone = || scraped(r#"distlock_failed_releases_total{cause="gone"}"#);

    // Another thread registers them, one after the other.
    let are_there = async || ![lost(), unlocked(), gone()].contains(&None);
    eventually("they are there", SOON, are_there).await;
    assert_eq!([lost(), unlocked(), gone()], [Some(0.0); 3]);

    // Make no call for longer than the exporter's idle timeout.
    sleep(2 * FORGETS_AFTER).await;
    assert_eq!([lost(), unlocked(), gone()], [Some(0.0); 3]);
}

#[tokio::test]
async fn clients_of_one_process_add_up() {
    if testkit::ran_in_own_process() {
        return;
    }
    let clients = [client(), client()];
    let request = |client: &LockClient| client.lock(lock_key!("both"));
    let guards = [
        request(&clients[0]).acquire().await.unwrap(),
        request(&clients[1]).acquire().await.unwrap(),
    ];
    let waiters = [&clients[0], &clients[1], &clients[1]]
        .map(|client| tokio::spawn(request(client).wait(2 * SOON).acquire()));

    eventually("all are seen", SOON, async || {
        let held = scraped(r#"distlock_held{lock="both"}"#);
        let waiting = scraped(r#"distlock_waiting{lock="both"}"#);
        held == Some(2.0) && waiting == Some(3.0)
    })
    .await;

    waiters.iter().for_each(tokio::task::JoinHandle::abort);
    drop(guards);
    // A client that is gone leaves nothing behind.
    drop(clients);
    eventually("none are", SOON, async || {
        let held = scraped(r#"distlock_held{lock="both"}"#);
        let waiting = scraped(r#"distlock_waiting{lock="both"}"#);
        held.unwrap_or(0.0) == 0.0 && waiting.unwrap_or(0.0) == 0.0
    })
    .await;
}

#[tokio::test]
async fn renewals_are_counted() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client();
    let renewed = || scraped(r#"distlock_renewals_total{lock="renewed",outcome="renewed"}"#);
    // Two seconds are left when a renewal is due, so a stall does not lose the lock.
    let request = locks.lock(lock_key!("renewed")).lease(Duration::from_secs(3));

    let guard = request.acquire().await.unwrap();

    eventually("they are", SOON, async || renewed().is_some_and(|count| count >= 3.0)).await;
    assert_eq!(locks.stats().locks[0].failed_renewals, 0);
    drop(guard);
}

/// Buckets can be summed across instances; quantiles cannot.
#[tokio::test]
async fn times_are_in_buckets() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client();
    locks.lock(lock_key!("times")).run(|_| async {}).await.unwrap();

    let bucket = scraped(r#"distlock_hold_seconds_bucket{lock="times",le="1"}"#);

    assert_eq!(bucket, Some(1.0));
}

#[tokio::test]
async fn oldest_wait_is_that_of_the_first_caller_that_still_waits() {
    if testkit::ran_in_own_process() {
        return;
    }
    let age = || scraped(r#"distlock_oldest_wait_seconds{lock="stuck"}"#).unwrap_or(0.0);
    let locks = client();
    let _holder = locks.lock(lock_key!("stuck")).acquire().await.unwrap();
    let wait = || tokio::spawn(locks.lock(lock_key!("stuck")).wait(10 * SOON).acquire());
    let first = wait();
    eventually("the first has waited", SOON, async || age() >= 3.0).await;
    let (second, since) = (wait(), std::time::Instant::now());

    first.abort();

    let is_seconds = async || age() > 0.0 && age() <= since.elapsed().as_secs_f64();
    eventually("only the second counts", SOON, is_seconds).await;
    second.abort();
    eventually("nobody waits", SOON, async || age() == 0.0).await;
}
