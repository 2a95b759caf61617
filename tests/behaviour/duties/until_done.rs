//! Until its window ends, some instance runs a tick again and again, until a run returns `Ok`.

use std::cell::Cell;
use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::jobs::{Job, TickOutcome};
use distlock::{HeldLock, LockClient, LockErrorKind};
use futures_util::future::join_all;
use testkit::{Data, Proxy, RedisServer, Store, on_every_store, patient, unique_key};
use tokio::runtime;
use tokio::sync::Notify;
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::nights::{DAY, HOUR, Instance, KEY, MIDNIGHT, MINUTE, Night, SECOND};
use crate::common::{Inside, LONG, LockText, RENEWED, due_at, literal, ms};

on_every_store! {
    failed_tick_is_repeated_until_one_run_succeeds: min_hold,
    repair_runs_a_failed_tick_once_and_no_finished_tick: min_hold,
    standby_takes_over_a_run_that_a_shutdown_cancels: min_hold,
}

const WINDOW: Duration = Duration::from_hours(6);

fn until_done(job: Job) -> Job {
    job.until_done(WINDOW)
}

/// One tick whose window never ends, because its clock is stopped. Its pauses are short.
fn quick_job(locks: &LockClient, key: &str, tick: SystemTime) -> Job {
    due_at(locks.job(literal(key)), tick).until_done(ms(3_000))
}

async fn failed_tick_is_repeated_until_one_run_succeeds(store: Store) {
    let (key, tick, inside) = (unique_key("job"), SystemTime::now(), Inside::default());
    let instance = async |locks: LockClient| {
        let running = quick_job(&locks, &key, tick).run(|_| async {
            let _visit = inside.enter();
            sleep(ms(20)).await;
            assert!(inside.total() != 2, "as the test wants");
            if inside.total() < 4 { Err("no database") } else { Ok(()) }
        });
        running.await.unwrap();
    };

    join_all([(); 3].map(|()| instance(store.client()))).await;

    assert_eq!((inside.total(), inside.most()), (4, 1));
}

async fn repair_runs_a_failed_tick_once_and_no_finished_tick(store: Store) {
    for (first_run, repaired) in
        [(Err("no database"), TickOutcome::Done), (Ok(()), TickOutcome::Elsewhere)]
    {
        let (key, locks, tick) = (unique_key("job"), store.client(), UNIX_EPOCH + MIDNIGHT);
        let job = locks.job(literal(&key)).every(DAY).__clock(move || tick);
        job.run_once(|_| async move { first_run }).await.unwrap();

        let repair = job.at(tick).until_done(DAY).__clock(move || tick + 8 * HOUR);
        let ran = Cell::new(None);
        let outcome = repair.run_once(async |tick| ran.set(Some(tick.instant()))).await;

        assert_eq!((outcome.unwrap(), ran.get()), (repaired, first_run.err().map(|_| tick)));
        assert_eq!(repair.run_once(|_| async {}).await.unwrap(), TickOutcome::Elsewhere);
    }
}

async fn standby_takes_over_a_run_that_a_shutdown_cancels(store: Store) {
    let (key, tick, has_begun) = (unique_key("job"), SystemTime::now(), Notify::new());
    let (leaving, standby) = (store.client(), store.client());
    let cancelled = quick_job(&leaving, &key, tick).run(async |_| {
        has_begun.notify_one();
        pending::<()>().await;
    });
    let takeover = async {
        has_begun.notified().await;
        let job = quick_job(&standby, &key, tick);
        // On a busy machine, the releases may take longer than the shutdown waits for them.
        tokio::join!(job.run_once(|_| async {}), leaving.shutdown(ms(100))).0
    };

    let ((), outcome) = tokio::try_join!(cancelled, takeover).unwrap();

    assert_eq!(outcome, TickOutcome::Done);
}

#[tokio::test(start_paused = true)]
async fn every_tick_is_completed_through_deploys_crashes_and_outages() {
    for (store, ticks) in [(Store::memory as fn() -> Store, 300), (Store::quorum, 30)] {
        let mut completions = Vec::new();
        for seed in 0..ticks {
            completions.push(bad_night(store(), seed).await);
        }

        let [completed, twice] = [1, 2].map(|n| completions.iter().filter(|it| **it >= n).count());
        println!("of {ticks} ticks, {completed} completed, and {twice} completed twice");
        assert_eq!((completed as u64, twice), (ticks, 0), "{completions:?}");
    }
}

/// One tick on three instances, with one or two faults during its runs. Returns how often it completed.
async fn bad_night(store: Store, seed: u64) -> usize {
    let mut random = fastrand::Rng::with_seed(seed);
    let night = Night::on(store, MINUTE);
    let set_up = |job: Job| until_done(job.at(UNIX_EPOCH + MIDNIGHT));
    let start = |number| Some(night.start_unscheduled(number, set_up));
    let mut instances = [0, 1, 2].map(start);
    night.until(ms(1)).await;
    for _ in 0..random.u32(1..=2) {
        sleep(ms(random.u64(..60_000))).await;
        let runner = night.runs().last().unwrap().instance;
        match random.u32(..3) {
            0 => {
                for (number, instance) in instances.iter_mut().enumerate() {
                    std::mem::replace(instance, start(number)).unwrap().stop().await;
                }
            }
            1 => {
                night.crash(instances[runner].take().unwrap()).await;
                instances[runner] = start(runner);
            }
            _ => night.outage(ms(random.u64(1_000..120_000))).await,
        }
    }
    // Each instance ends when it has found the tick done, or else with the window.
    join_all(instances.into_iter().flatten().map(Instance::ends)).await;
    assert_eq!(night.inside.most(), 1, "seed {seed}: {:?}", night.runs());
    night.completed().len()
}

#[tokio::test(start_paused = true)]
async fn standby_takes_over_within_ten_seconds_of_each_deploy() {
    let night = Night::new(HOUR);
    let mut runner = night.start(0, until_done);
    night.until(SECOND).await;
    for number in 1..20 {
        let standby = night.start(number, until_done);

        runner.stop().await;
        sleep(10 * SECOND).await;

        assert_eq!(night.runs().len(), number + 1, "{:?}", night.runs());
        runner = standby;
    }
}

#[tokio::test(start_paused = true)]
async fn standby_takes_over_within_a_minute_of_a_crash() {
    // The first run may itself be late.
    for (begins, lasts) in [(SECOND, ms(1)), (SECOND, 20 * MINUTE), (3 * HOUR, ms(1))] {
        let night = Night::new(HOUR);
        night.deploy_briefly(until_done).await;
        night.until(begins).await;
        let runner = night.start(0, until_done);
        sleep(lasts).await;
        night.start(1, until_done);

        night.crash(runner).await;
        sleep(MINUTE).await;

        assert_eq!(night.runs().len(), 2, "{begins:?}, {lasts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn tick_is_done_within_ten_minutes_after_its_database_is_back() {
    for down in [10, 13, 25, 120].map(Duration::from_mins) {
        let night = Night::new(SECOND);
        night.set_database_down(true);
        let _instances = [0, 1].map(|number| night.start(number, until_done));
        night.until(down).await;

        night.set_database_down(false);
        sleep(10 * MINUTE).await;

        assert_eq!(night.completed().len(), 1, "{:?}", night.runs());
    }
}

#[tokio::test(start_paused = true)]
async fn tick_at_which_no_instance_was_up_runs_at_the_next_start_within_its_window() {
    for (start, runs) in [(WINDOW - MINUTE, 1), (WINDOW + MINUTE, 0)] {
        let night = Night::new(SECOND);
        night.deploy_briefly(until_done).await;
        night.until(start).await;

        night.start(0, until_done);
        sleep(2 * SECOND).await;

        assert_eq!(night.completed().len(), runs);
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_kills_its_process_kills_one_in_30_seconds_and_about_ten_in_an_hour() {
    let night = Night::new(HOUR);
    let mut instances = [0, 1, 2, 3, 4].map(|number| Some(night.start(number, until_done)));
    let mut killed = 0;
    while night.now() < HOUR {
        sleep(ms(500)).await;
        if let Some(run) = night.runs().get(killed) {
            night.crash(instances[run.instance].take().unwrap()).await;
            instances[run.instance] = Some(night.start(run.instance, until_done));
            killed += 1;
        }
    }

    let runs = night.runs();
    assert!(runs[1].began_at > 30 * SECOND && (9..=11).contains(&runs.len()), "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn no_run_starts_after_the_window_and_the_next_tick_runs_as_usual() {
    let night = Night::new(SECOND);
    night.set_database_down(true);
    night.start(0, |job| job.every(HOUR).until_done(20 * MINUTE));
    night.until(20 * MINUTE + SECOND).await;

    night.set_database_down(false);
    night.until(HOUR + MINUTE).await;

    assert_eq!(night.completed(), [HOUR]);
}

#[tokio::test(start_paused = true)]
async fn ticks_within_a_long_window_run_oldest_first_through_a_restart() {
    let night = Night::new(MINUTE);
    let set_up = |job: Job| job.every(HOUR).until_done(3 * HOUR);
    night.deploy_briefly(set_up).await;
    night.set_database_down(true);
    night.until(150 * MINUTE).await;
    let first = night.start(0, set_up);
    night.until(155 * MINUTE).await;
    first.stop().await;

    night.set_database_down(false);
    night.start(1, set_up);
    night.until(179 * MINUTE).await;

    assert_eq!(night.completed(), [0, 1, 2].map(Duration::from_hours));
}

#[tokio::test(start_paused = true)]
async fn first_deploy_repeats_no_finished_tick() {
    // The second window also spans ticks whose marks have expired.
    for (period, deploy) in [(DAY, 2 * HOUR), (HOUR, 5 * HOUR + 30 * MINUTE)] {
        let night = Night::new(MINUTE);
        let old = night.start(0, |job| job.every(period));
        night.until(deploy).await;
        let before = night.completed();

        night.start(1, |job| until_done(job.every(period)));
        old.stop().await;
        sleep(20 * MINUTE).await;

        assert!(!before.is_empty());
        assert_eq!(night.completed(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn first_deploy_repeats_no_tick_that_finishes_during_its_shutdown() {
    let night = Night::new(MINUTE);
    let old = night.start(0, |job| job);
    night.until(SECOND).await;
    night.start(1, until_done);

    old.locks.shutdown(2 * MINUTE).await.unwrap();
    sleep(20 * MINUTE).await;

    assert_eq!(night.runs().len(), 1);
}

/// Both wait for the job's lock, which the run of the previous tick still holds.
#[tokio::test(start_paused = true)]
async fn instances_with_and_without_the_word_run_a_tick_once() {
    for is_plain_first in [false, true] {
        let night = Night::new(SECOND);
        let earlier_run = night.store.client().on(KEY).acquire().await.unwrap();
        for (number, is_plain) in [is_plain_first, !is_plain_first].into_iter().enumerate() {
            night.start(number, |job| if is_plain { job } else { until_done(job) });
            sleep(2 * SECOND).await;
        }

        earlier_run.release().await.unwrap();
        sleep(20 * MINUTE).await;

        assert_eq!(night.runs().len(), 1, "{:?}", night.runs());
    }
}

#[tokio::test(start_paused = true)]
async fn run_that_returns_ok_in_a_shutdown_is_done_unless_it_has_seen_the_signal() {
    for (watches, expected) in [(true, TickOutcome::Done), (false, TickOutcome::Elsewhere)] {
        let night = Night::new(SECOND);
        let (leaving, next) = (night.store.client(), night.store.client());
        let running = until_done(night.job(&leaving)).run(async |tick| {
            if watches { tick.stopping().await } else { sleep(10 * SECOND).await }
        });
        let shutdown = async {
            night.until(SECOND).await;
            leaving.shutdown(MINUTE).await
        };
        tokio::try_join!(running, shutdown).unwrap();

        let outcome = until_done(night.job(&next)).run_once(|_| async {}).await;

        assert_eq!(outcome.unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn run_that_returns_ok_after_a_nested_lock_has_told_it_to_stop_is_repeated() {
    for is_awaited in [false, true] {
        let night = Night::new(SECOND);
        let (leaving, next) = (night.store.client(), night.store.client());
        let pay = async |held: HeldLock| {
            if is_awaited {
                return held.stopping().await;
            }
            while !held.is_stopping() {
                sleep(SECOND).await;
            }
        };
        let running = until_done(night.job(&leaving)).run(|_| leaving.on("payroll").run(pay));
        let shutdown = async {
            night.until(30 * SECOND).await;
            leaving.shutdown(MINUTE).await
        };
        tokio::try_join!(running, shutdown).unwrap();

        let outcome = until_done(night.job(&next)).run_once(|_| async {}).await;

        assert_eq!(outcome.unwrap(), TickOutcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn instance_that_always_fails_delays_a_tick_by_less_than_a_minute() {
    for fails_after in [ms(1), 40 * SECOND, 44 * SECOND] {
        for _ in 0..40 {
            let night = Night::new(SECOND);
            let broken = until_done(night.job(&night.store.client())).run(move |_| async move {
                sleep(fails_after).await;
                Err::<(), _>("its disk is full")
            });
            let broken = tokio::spawn(broken);
            night.until(ms(1)).await;
            let healthy = night.start(1, until_done);

            night.until(MINUTE).await;

            assert_eq!(night.completed().len(), 1, "{fails_after:?}");
            broken.abort();
            healthy.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lone_instance_lets_others_go_first_only_once() {
    let night = Night::new(ms(1));
    night.set_database_down(true);
    night.start(0, |job| job.until_done(30 * SECOND));

    night.until(MINUTE).await;

    // The pause between attempts is a tenth of the window.
    assert_eq!(night.runs().len(), 9, "{:?}", night.runs());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_that_blocks_its_thread_beyond_max_hold_is_repeated() {
    let (store, key, tick) = (Store::redis(), unique_key("job"), SystemTime::now());
    let ((unblock, blocked), has_begun) = (mpsc::channel::<()>(), Arc::new(Notify::new()));
    let (job, begins) = (quick_job(&store.client(), &key, tick), Arc::clone(&has_begun));
    let stuck = tokio::spawn(async move {
        let work = async move |_| {
            begins.notify_one();
            block_in_place(|| blocked.recv())
        };
        job.lease(RENEWED).max_hold(RENEWED).run_once(work).await
    });
    has_begun.notified().await;

    let standby = quick_job(&store.client(), &key, tick);
    let repeat = timeout(LONG, standby.run_once(|_| async {})).await;

    drop(unblock);
    assert_eq!(repeat.expect("the tick is repeated").unwrap(), TickOutcome::Done);
    assert_eq!(stuck.await.unwrap().unwrap(), TickOutcome::Failed);
}

/// The run blocks the only thread of its runtime.
#[tokio::test]
async fn run_that_blocks_its_thread_is_repeated_after_an_operator_has_stopped_it() {
    let (store, key, tick) = (Store::redis(), unique_key("job"), SystemTime::now());
    let ((unblock, blocked), has_begun) = (mpsc::channel::<()>(), Arc::new(Notify::new()));
    let (job, begins) = (quick_job(&store.client(), &key, tick), Arc::clone(&has_begun));
    let stuck = spawn_blocking(move || {
        let work = async move |_| {
            begins.notify_one();
            blocked.recv()
        };
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(job.lease(RENEWED).run_once(work))
    });
    has_begun.notified().await;

    store.remove(&key).await;

    let standby = quick_job(&store.client(), &key, tick);
    let repeat = timeout(LONG, standby.run_once(|_| async {})).await;
    drop(unblock);
    assert_eq!(repeat.expect("the tick is repeated").unwrap(), TickOutcome::Done);
    assert_eq!(stuck.await.unwrap().unwrap(), TickOutcome::Failed);
}

/// A call that is no longer polled stands for a run that blocks its thread.
#[tokio::test(start_paused = true)]
async fn attempt_of_a_blocked_run_ends_a_lease_after_the_lock_of_its_job() {
    let (night, lease) = (Night::new(SECOND), 10 * SECOND);
    let attempt = format!("{KEY}:{}:attempt", MIDNIGHT.as_millis());
    let job = until_done(night.job(&night.store.client())).lease(lease);
    let mut blocked = pin!(job.run_once(|_| pending::<()>()));
    assert!(timeout(2 * SECOND, &mut blocked).await.is_err());
    sleep(HOUR).await;

    night.store.remove(KEY).await;

    sleep(lease / 2).await;
    assert!(night.store.owner_of(&attempt).await.is_some());
    // The holder notices within another lease.
    sleep(lease * 3 / 2).await;
    assert_eq!(night.store.owner_of(&attempt).await, None);
}

#[tokio::test(start_paused = true)]
async fn run_that_finishes_in_an_outage_is_not_repeated() {
    let night = Night::new(MINUTE);
    let _instances = [0, 1, 2].map(|number| night.start(number, until_done));
    night.until(59 * SECOND).await;

    night.outage(5 * MINUTE).await;
    sleep(20 * MINUTE).await;

    assert_eq!(night.runs().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn run_without_the_word_returns_although_it_finishes_in_an_outage() {
    let night = Night::new(3 * SECOND);
    let job = night.job(&night.store.client());
    let outage = night.clone();
    tokio::spawn(async move {
        outage.until(SECOND).await;
        outage.outage(HOUR).await;
    });

    let outcome = job.run_once(|tick| night.clone().work(0, tick)).await.unwrap();

    assert_eq!(outcome, TickOutcome::Done);
    assert!(night.now() < 10 * SECOND, "{:?}", night.now());
}

#[tokio::test(start_paused = true)]
async fn run_that_has_finished_in_an_outage_does_not_delay_a_deploy() {
    for set_up in [until_done, |job| job] {
        let night = Night::new(3 * SECOND);
        let (instance, outage) = (night.start(0, set_up), night.clone());
        night.until(SECOND).await;
        tokio::spawn(async move { outage.outage(HOUR).await });
        night.until(2 * MINUTE).await;

        let server = |_| async { Ok::<(), distlock::LockError>(()) };
        instance.locks.serve(async {}, 25 * SECOND, server).await.unwrap();

        assert!(night.now() < 2 * MINUTE + 5 * SECOND, "{:?}", night.now());
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_window_is_refused_at_the_start() {
    for window in [Duration::ZERO, 31 * DAY, Duration::MAX] {
        let job = LockClient::in_memory().job(literal(KEY)).every(DAY).until_done(window);

        let error = job.run(|_| async {}).await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Config);
        assert!(error.to_string().contains("until_done"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_that_loses_its_lock_in_a_restart_of_redis_is_repeated() {
    let (server, inside, has_begun) = (RedisServer::start(), Inside::default(), Notify::new());
    let locks = patient(server.url()).build().unwrap();
    let job = quick_job(&locks, KEY, SystemTime::now()).lease(ms(3_000));
    let running = job.run(async |_| {
        let _visit = inside.enter();
        has_begun.notify_one();
        if inside.total() == 1 {
            pending::<()>().await;
        }
    });
    let restart = async {
        has_begun.notified().await;
        server.restart(Data::Lost);
    };

    tokio::join!(running, restart).0.unwrap();

    assert_eq!((inside.total(), inside.most()), (2, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn done_mark_whose_answer_is_lost_is_set_again() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).wait(LONG).lease(LONG).connect().await.unwrap();
    let job = quick_job(&locks, KEY, SystemTime::now());

    let outcome = job.run_once(async |_| proxy.cut_at_next_reply(testkit::acquire_command())).await;

    assert_eq!(outcome.unwrap(), TickOutcome::Done);
    assert_eq!(job.run_once(|_| async {}).await.unwrap(), TickOutcome::Elsewhere);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hundred_standbys_send_fewer_than_30_requests_a_second() {
    let server = RedisServer::start();
    let locks = patient(server.url()).wait(LONG).lease(HOUR).connect().await.unwrap();
    let (job, inside) =
        (until_done(due_at(locks.job(literal(KEY)), SystemTime::now())), Inside::default());
    let work = async |_| {
        let _visit = inside.enter();
        pending::<()>().await;
    };
    let instances = join_all((0..=100).map(|_| job.run_once(work)));
    let rate = async {
        testkit::eventually("a run begins", LONG, async || inside.now() == 1).await;
        sleep(2 * SECOND).await;
        let (before, start) = (requests(&server), tokio::time::Instant::now());
        // Each standby looks at least once in this time.
        sleep(8 * SECOND).await;
        (requests(&server) - before) as f64 / start.elapsed().as_secs_f64()
    };

    tokio::select! {
        ended = instances => panic!("they have ended: {ended:?}"),
        rate = rate => assert!(rate > 0.0 && rate < 30.0, "{rate} requests a second"),
    }
}

/// How many requests clients have sent, without the commands that their scripts call.
fn requests(server: &RedisServer) -> u64 {
    let stats: String = server.run(&["INFO", "commandstats"]);
    let lines = stats.lines().filter(|line| line.starts_with("cmdstat_eval"));
    lines.map(|line| line.split(['=', ',']).nth(1).unwrap().parse::<u64>().unwrap()).sum()
}
