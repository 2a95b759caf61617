//! `min_hold`: the key stays for a minimum time, however soon its body ends.

use std::time::Duration;

use distlock::settings::{LockOptions, Release};
use distlock::{LockClient, LockErrorKind, lock_template};
use testkit::{
    Data, Proxy, RedisServer, Store, acquire_command, eventually, on_every_store, patient, scripts,
    unique_key,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::common::{LONG, LockText, bound, connected, freed_within, ms, queued, slack};

on_every_store! {
    key_stays_for_min_hold_however_the_locked_function_ends: min_hold,
    key_stays_when_its_client_is_shut_down: min_hold,
    call_that_outlasts_min_hold_releases_when_it_ends: min_hold,
    call_tries_once_unless_it_sets_a_wait_of_its_own: min_hold,
    lock_is_passed_on_at_its_time: min_hold,
    releases_in_the_background_leave_the_key: min_hold,
    places_beside_others_stay_as_well: min_hold groups,
    each_of_several_keys_keeps_its_own_min_hold: min_hold,
}

/// The `min_hold` of these tests: longer than any delay on a busy machine.
const MINIMUM: Duration = ms(4_000);

fn once_a_tick() -> LockOptions {
    LockOptions::new().min_hold(MINIMUM)
}

async fn key_stays_for_min_hold_however_the_locked_function_ends(store: Store) {
    let (client, other) = (connected(&store).await, connected(&store).await);
    for end in ["returns", "is dropped", "panics"] {
        let (key, start) = (unique_key("stays"), Instant::now());
        let request = client.on(&key).options(once_a_tick()).lease(ms(2_000));
        match end {
            "returns" => request.run(|_| async {}).await.unwrap(),
            "is dropped" => {
                let (begins, has_begun) = oneshot::channel();
                let call = request.run(|_| async {
                    begins.send(()).unwrap();
                    std::future::pending::<()>().await;
                });
                tokio::select! {
                    _ = call => unreachable!("it never ends"),
                    begun = has_begun => begun.unwrap(),
                }
            }
            _ => {
                let call = tokio::spawn(request.run(|_| async { panic!("as the test wants") }));
                call.await.unwrap_err();
            }
        }
        assert!(other.on(&key).options(once_a_tick()).try_acquire().await.unwrap().is_none());
        freed_within(&store, &key, bound(&store, MINIMUM + ms(1), LONG)).await;
        assert!(start.elapsed() >= MINIMUM, "{end}: after {:?}", start.elapsed());
    }
}

async fn key_stays_when_its_client_is_shut_down(store: Store) {
    let (key, client, start) = (unique_key("shut-down"), connected(&store).await, Instant::now());
    let (begins, has_begun) = oneshot::channel();
    let body = |_| async {
        begins.send(()).unwrap();
        std::future::pending::<()>().await;
    };
    let job = tokio::spawn(client.on(&key).options(once_a_tick()).run(body));
    has_begun.await.unwrap();

    client.shutdown(Duration::ZERO).await.unwrap();

    assert_eq!(job.await.unwrap().unwrap_err().kind(), LockErrorKind::ShutDown);
    freed_within(&store, &key, bound(&store, MINIMUM + ms(1), LONG)).await;
    assert!(start.elapsed() >= MINIMUM, "after {:?}", start.elapsed());
}

async fn call_that_outlasts_min_hold_releases_when_it_ends(store: Store) {
    let (key, client) = (unique_key("longer"), store.client());
    let request = client.on(&key).options(LockOptions::new().min_hold(ms(1_500))).lease(ms(3_000));
    let body = request.run(|held| async move {
        sleep(ms(4_000)).await;
        assert!(!held.is_lost());
    });
    body.await.unwrap();
    assert_eq!(store.owner_of(&key).await, None);
}

/// A call that waited out `min_hold` would run the job again.
async fn call_tries_once_unless_it_sets_a_wait_of_its_own(store: Store) {
    let key = unique_key("tries");
    let client = store.builder().wait(LONG).build().unwrap();
    client.on(&key).options(once_a_tick()).run(|_| async {}).await.unwrap();

    let start = Instant::now();
    let error = client.on(&key).options(once_a_tick()).run(|_| async {}).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
    assert!(start.elapsed() <= slack(&store));

    client.on(&key).wait(LONG).options(once_a_tick()).run(|_| async {}).await.unwrap();
    assert!(start.elapsed() >= MINIMUM - slack(&store));
}

/// The waiter gets the lock right when `min_hold` ends, although it expected to wait for the lease.
async fn lock_is_passed_on_at_its_time(store: Store) {
    let (client, other) = (store.client(), store.client());
    for waiting in [&client, &other] {
        let key = unique_key("passed-on");
        let request = client.on(&key).options(once_a_tick()).lease(LONG);
        // The hold begins somewhere between `asked` and `start`.
        let asked = Instant::now();
        let guard = request.wait(LONG).acquire().await.unwrap();
        let start = Instant::now();
        let waiter = tokio::spawn(waiting.on(&key).wait(LONG).acquire());
        queued(&store, &key, 1).await;
        guard.release().await.unwrap();
        drop(waiter.await.unwrap());
        let after = start.elapsed();
        assert!(
            asked.elapsed() >= MINIMUM - ms(10) && after < MINIMUM + slack(&store) + ms(10),
            "after {after:?}"
        );
    }
}

async fn releases_in_the_background_leave_the_key(store: Store) {
    let (key, client) = (unique_key("background"), store.client());
    let start = Instant::now();
    let request = client.on(&key).options(once_a_tick()).release(Release::Background);
    request.run(|_| async {}).await.unwrap();
    freed_within(&store, &key, bound(&store, MINIMUM + ms(1), LONG)).await;
    assert!(start.elapsed() >= MINIMUM, "after {:?}", start.elapsed());
}

/// At most two calls run within any period of `min_hold`.
async fn places_beside_others_stay_as_well(store: Store) {
    let (key, client) = (unique_key("places"), store.client());
    let call = || client.on(&key).options(once_a_tick().max_holders(2)).run(|_| async {});
    let start = Instant::now();
    call().await.unwrap();
    call().await.unwrap();
    assert_eq!(call().await.unwrap_err().kind(), LockErrorKind::Timeout);
    freed_within(&store, &key, bound(&store, MINIMUM + ms(1), LONG)).await;
    assert!(start.elapsed() >= MINIMUM, "after {:?}", start.elapsed());
}

/// The store is down when the job is due.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_are_retried_for_as_long_as_the_call_says() {
    let server = RedisServer::durable();
    let (key, store) = (unique_key("away"), patient(server.url()));
    let client = store.build().unwrap();
    let options = || once_a_tick().retry_errors(LONG);
    client.on("other").run(|_| async {}).await.unwrap();
    server.kill();
    let call = tokio::spawn(client.on(&key).options(options()).run(|_| async { "done" }));
    let refused = client.on(&key).options(once_a_tick()).run(|_| async {}).await.unwrap_err();
    assert_eq!(refused.kind(), LockErrorKind::Backend, "{refused}");
    server.restart(Data::Kept);
    assert_eq!(call.await.unwrap().unwrap(), "done");

    // The job has already run. A held lock is not a fault, so it is not retried.
    let error = client.on(&key).options(options()).run(|_| async {}).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
}

/// The acquire took effect but its reply was lost. The body has not run, so the lock is released
/// and acquired again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_runs_though_the_answer_to_its_first_try_is_lost() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = LockClient::connect(&proxy.url()).await.unwrap();
    let key = unique_key("lost-answer");
    proxy.cut_at_next_reply(acquire_command());
    let options = once_a_tick().retry_errors(LONG);
    client.on(&key).options(options).run(|_| async {}).await.unwrap();
}

/// As long as the key has its old owner, a late renewal can keep it for a whole lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_is_repeated_until_the_key_has_a_resting_owner() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = patient(proxy.url()).build().unwrap();
    let guard = client.on("k").min_hold(10 * LONG).acquire().await.unwrap();
    let owner = guard.owner().to_owned();
    proxy.cut_at_next_request(&scripts::call_of(scripts::REPLACE));

    guard.release().await.unwrap();

    eventually("it rests", LONG, async || server.run::<String>(&["GET", "k"]) != owner).await;
}

async fn each_of_several_keys_keeps_its_own_min_hold(store: Store) {
    lock_template! { BRIEF = "brief:<id>", min_hold = "20s" }
    lock_template! { LASTING = "lasting:<id>", min_hold = "10m" }
    let (id, plain) = (unique_key("own").replace(':', "-"), unique_key("plain"));
    let keys = [BRIEF.key(&id), LASTING.key(&id), crate::common::literal(&plain)];
    let is_kept = async |name: &str, least: Duration, most: Duration| {
        let left = store.remaining(&format!("{name}:{id}")).await;
        assert!(left.is_some_and(|left| least < left && left <= most), "{name}: {left:?}");
    };
    let are_kept = async || {
        is_kept("brief", ms(10_000), ms(21_000)).await;
        is_kept("lasting", 9 * LONG, 11 * LONG).await;
    };

    // The keys must also stay if the process crashes while it holds them.
    store.client().lock_all(keys).wait(LONG).run(|_| are_kept()).await.unwrap();

    are_kept().await;
    assert_eq!(store.owner_of(&plain).await, None);
}

#[tokio::test(start_paused = true)]
async fn call_with_two_rate_limits_obeys_both() {
    lock_template! { PER_SECOND = "second", max_holders = 2, min_hold = "1s" }
    lock_template! { PER_MINUTE = "minute", max_holders = 6, min_hold = "1m" }
    let (client, mut passed) = (LockClient::in_memory(), 0);

    for _ in 0..20 {
        let call = client.lock_all([PER_SECOND.key(), PER_MINUTE.key()]).run(async |_| ());
        passed += u32::from(call.await.is_ok());
        sleep(ms(1_100)).await;
    }

    assert_eq!(passed, 6);
}
