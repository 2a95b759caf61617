//! Jobs and standbys while a store that has accepted their client refuses it.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::jobs::{LeaderState, TickOutcome};
use distlock::{LockClient, LockError, LockKey};
use testkit::{RedisServer, eventually, patient};
use tokio::task::JoinHandle;
use tokio::time::{self, Instant};

use crate::common::{LONG, ms};

/// What is changed about the user `app`, and what mends it.
const FAULTS: [[&str; 2]; 2] = [["<secret", ">secret"], ["-@all", "+@all"]];

async fn accepted_client() -> (RedisServer, LockClient) {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"]);
    let url = format!("redis://app:secret@{}/", server.address());
    (server, patient(url).wait(LONG).connect().await.unwrap())
}

/// Changes the user, and makes it sign in again.
fn change(server: &RedisServer, rule: &str) {
    server.run::<()>(&["ACL", "SETUSER", "app", rule]);
    server.run::<()>(&["CLIENT", "KILL", "USER", "app"]);
}

/// Waits until the client has been refused a job's claim.
async fn claim_fails(locks: &LockClient) {
    let failed = || locks.stats().locks.iter().map(|lock| lock.failed).sum::<u64>();
    let before = failed();
    eventually("a claim fails", LONG, async || failed() > before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_outlasts_a_wrong_password_and_a_missing_permission() {
    for [fault, remedy] in FAULTS {
        let (server, locks) = accepted_client().await;
        change(&server, fault);
        let runs = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&runs);
        let job = locks.job(LockKey::literal("job")).every(ms(2_000)).max_lateness(ms(1_000));
        let running = tokio::spawn(job.run(move |_| {
            counted.fetch_add(1, Ordering::SeqCst);
            async {}
        }));
        claim_fails(&locks).await;

        change(&server, remedy);

        let has_run = async || runs.load(Ordering::SeqCst) > 0 || running.is_finished();
        eventually("a tick runs", LONG, has_run).await;
        assert!(!running.is_finished(), "{fault}: {:?}", running.await);
    }
}

/// Between its ticks a refused job asks for a key below its own, where an application has data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_that_is_accepted_again_does_not_touch_keys_with_ids() {
    let (server, locks) = accepted_client().await;
    server.run::<()>(&["HSET", "users:1", "name", "ann"]);
    server.run::<()>(&["ACL", "SETUSER", "app", "-@all"]);
    let (start, day, lateness) = (Instant::now(), Duration::from_hours(24), ms(3_000));
    let job = locks.job(LockKey::literal("users")).every(day).max_lateness(lateness);
    let job = job.__clock(move || UNIX_EPOCH + day + start.elapsed());
    let running = tokio::spawn(job.run(|_| async {}));
    time::sleep_until(start + lateness).await;
    claim_fails(&locks).await;

    server.run::<()>(&["ACL", "SETUSER", "app", "+@all"]);

    let acquired = || locks.stats().locks.iter().any(|lock| lock.acquired > 0);
    eventually("it is served", LONG, async || acquired() || running.is_finished()).await;
    assert!(!running.is_finished(), "{:?}", running.await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_tick_is_retried_through_refusals_within_its_lateness() {
    let (server, locks) = accepted_client().await;
    let job = |key| locks.job(LockKey::literal(key)).at(SystemTime::now());
    let (patient, hasty) = (job("patient").max_lateness(LONG * 2), job("hasty"));
    server.run::<()>(&["ACL", "SETUSER", "app", "-@all"]);

    let (patient, ()) = tokio::join!(patient.run_once(|_| async {}), async {
        let error = hasty.max_lateness(ms(3_000)).run_once(|_| async {}).await.unwrap_err();
        assert!(!error.is_retryable(), "{error}");
        server.run::<()>(&["ACL", "SETUSER", "app", "+@all"]);
    });

    assert_eq!(patient.unwrap(), TickOutcome::Done);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standby_outlasts_a_wrong_password_and_a_missing_permission() {
    for [fault, remedy] in FAULTS {
        let (server, locks) = accepted_client().await;
        server.run::<()>(&["SET", "leader", "another instance", "EX", "3600"]);
        let leader = locks.leader(LockKey::literal("leader"));
        let watch = leader.watch();
        let running = tokio::spawn(leader.run(|_| pending::<()>()));
        let reaches = async |wanted: fn(&LeaderState) -> bool| {
            let is_there = async || wanted(&watch.state()) || running.is_finished();
            eventually("its state changes", LONG, is_there).await;
            assert!(!running.is_finished(), "{fault} has ended it");
        };
        reaches(|state| matches!(state, LeaderState::Following { .. })).await;

        change(&server, fault);
        reaches(|state| *state == LeaderState::Unreachable).await;
        server.run::<()>(&["DEL", "leader"]);
        change(&server, remedy);

        reaches(|state| matches!(state, LeaderState::Leading { .. })).await;
    }
}

/// Moves tokio's clock ahead, half a minute at a time, until `running` ends. Returns its error, and
/// how long that took on this clock.
async fn hurry(running: JoinHandle<Result<(), LockError>>, start: Instant) -> (String, Duration) {
    // A jump can make a request time out, which is no refusal: the two minutes then begin anew.
    while !running.is_finished() {
        assert!(start.elapsed() < Duration::from_hours(1), "it never ends");
        time::sleep(ms(400)).await;
        time::pause();
        time::advance(Duration::from_secs(30)).await;
        time::resume();
    }
    (running.await.unwrap().unwrap_err().to_string(), start.elapsed())
}

#[tokio::test]
async fn two_minutes_of_refusals_end_a_standby() {
    let (server, locks) = accepted_client().await;
    server.run::<()>(&["ACL", "SETUSER", "app", "-@all"]);
    let start = Instant::now();

    let running = tokio::spawn(locks.leader(LockKey::literal("leader")).run(|_| pending::<()>()));

    let (error, after) = hurry(running, start).await;
    assert!(error.contains("permission") && after >= ms(120_000), "after {after:?}: {error}");
}

#[tokio::test]
async fn two_minutes_of_refusals_end_a_job_long_before_its_next_tick() {
    let (server, locks) = accepted_client().await;
    server.run::<()>(&["ACL", "SETUSER", "app", "-@all"]);
    let (start, day) = (Instant::now(), Duration::from_hours(24));
    let job = locks.job(LockKey::literal("job")).every(day);

    let job = job.__clock(move || UNIX_EPOCH + day + start.elapsed());
    let running = tokio::spawn(job.run(|_| async {}));

    let (error, after) = hurry(running, start).await;
    assert!(error.contains("permission") && after >= ms(120_000), "after {after:?}: {error}");
}
