//! An outage while locks have a lease of an hour. No pause may grow with the lease.

use std::time::Duration;

use testkit::{eventually, woken_within};
use tokio::time::{Instant, sleep};

use super::Scene;
use crate::common::{LONG, LockText, SLACK, SOON, literal, ms};

const HOUR: Duration = Duration::from_hours(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_notices_a_forced_unlock_soon_after_an_outage() {
    let scene = Scene::new();
    let client = scene.patient().connect().await.unwrap();
    let guard = client.on(&scene.key).lease(HOUR).acquire().await.unwrap();
    scene.proxy.refuse();
    scene.proxy.cut();
    let has_failed = async || client.stats().locks.iter().any(|it| it.failed_renewals > 0);
    eventually("a renewal has failed", SOON, has_failed).await;
    scene.proxy.heal();

    assert!(scene.direct().force_unlock(literal(&scene.key)).await.unwrap().was_held());

    // A fiftieth of the lease would be 72 s.
    woken_within(ms(2_000) + SOON, guard.lost()).await.expect("the holder notices");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_acquire_does_not_keep_its_own_process_waiting() {
    let scene = Scene::new();
    let client = scene.client().await;
    let _stuck = scene.proxy.hold_next_request(testkit::acquire_command());
    // The first acquire times out, and the second one gets the lock.
    let call = client.on(&scene.key).lease(HOUR).wait(LONG).run(async |it| it.owner().to_owned());
    let owner = call.await.unwrap();
    // After this time, the pause between two releases is over 5 s.
    sleep(ms(12_000)).await;
    let releases = || scene.proxy.requests().iter().filter(|it| it.contains(&owner)).count();
    let before = releases();
    eventually("a pause begins", LONG, async || releases() > before).await;
    // As the stuck acquire would.
    assert!(scene.server.run::<bool>(&["SET", &scene.key, &owner, "NX", "EX", "3600"]));

    let _guard = client.on(&scene.key).wait(SLACK).acquire().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn release_is_repeated_rarely_and_still_removes_the_lock_of_a_late_acquire() {
    let scene = Scene::new();
    let client = scene.client().await;
    let gate = scene.proxy.hold_next_request(testkit::acquire_command());
    let sent_at = Instant::now();
    // The first acquire times out, and the second one gets the lock.
    client.on(&scene.key).lease(HOUR).wait(LONG).run(async |_| ()).await.unwrap();
    gate.reached().await;
    let releases = || scene.proxy.requests().iter().filter(|it| it.contains(&scene.key)).count();
    sleep(ms(15_000)).await;
    let before = releases();
    sleep(ms(30_000)).await;
    let repeated = releases() - before;
    assert!((1..=10).contains(&repeated), "{repeated} releases in 30 s");

    let log = testkit::CommandLog::start(&scene.server);
    gate.open();

    let is_acquire = |line: &str| line.contains(&scene.key) && line.contains("3600000");
    eventually("the acquire has arrived", SOON, async || log.has(is_acquire)).await;
    // It stays for at most as long as it was late.
    let limit = sent_at.elapsed() + SLACK;
    eventually("its lock is removed", limit, async || scene.owner().await.is_none()).await;
}
