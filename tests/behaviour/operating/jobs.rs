//! A survey shows each job as one report, from any process, and also when no instance is up.

use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::LockClient;
use distlock::jobs::{Job, Tick, TickOutcome};
use distlock::survey::{JobReport, JobState, LockReport, LockState, TickState};
use testkit::{Proxy, RedisServer, Store, eventually, on_every_store, patient, unique_key};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::common::{LONG, LockText, literal, ms};

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

on_every_store! {
    finished_job_is_idle_with_its_last_and_next_tick: admin min_hold,
    tick_is_undone_after_its_window_until_a_repair: admin min_hold,
    job_whose_next_tick_nobody_begins_is_overdue_and_no_problem: admin min_hold,
    failed_tick_is_unfinished_only_with_until_done: admin min_hold,
    running_job_names_its_instance_and_whether_a_stopped_tick_is_repeated: admin min_hold,
    repair_that_has_waited_behind_a_missed_tick_is_not_taken_for_that_tick: admin min_hold,
    job_runs_under_the_longest_instance_name: admin min_hold,
    key_that_only_looks_like_a_tick_makes_no_job: admin min_hold,
}

/// A daily job whose clock has stopped at `tick`, so that a test can leave the marks of an earlier day.
fn daily_at(locks: &LockClient, key: &str, tick: SystemTime) -> Job {
    locks.job(literal(key)).every(DAY).__clock(move || tick)
}

fn midnight(days_ago: u32) -> SystemTime {
    let days = UNIX_EPOCH.elapsed().unwrap().as_secs() / DAY.as_secs();
    UNIX_EPOCH + DAY * (u32::try_from(days).unwrap() - days_ago)
}

async fn fail(_: Tick) -> Result<(), &'static str> {
    Err("no database")
}

/// Waits until another process sees the job in this `state`. Returns it, the number of problems, and the number of
/// rows besides the job's.
async fn seen(store: &Store, key: &str, state: JobState) -> (JobReport, usize, usize) {
    let viewer = store.client();
    let survey = async || viewer.survey(key).once().await.unwrap();
    let is_so = async || survey().await.jobs.iter().any(|job| job.state == state);
    eventually(&format!("the job is {state}"), LONG, is_so).await;
    let mut overview = survey().await;
    let (problems, rows) =
        (overview.problems(), overview.locks.iter().filter(|it| it.has_own_row()));
    let rows = rows.count();
    assert_eq!(overview.jobs.len(), 1, "{overview:?}");
    (overview.jobs.remove(0), problems, rows)
}

async fn finished_job_is_idle_with_its_last_and_next_tick(store: Store) {
    let (key, locks) = (unique_key("job"), store.builder().instance("web-1").build().unwrap());
    // The next tick of a yearly job is further away than 32 bits of milliseconds.
    let yearly = locks.job(literal(&key)).cron("0 0 1 1 *", "UTC").unwrap().until_done(HOUR);
    let next = yearly.ticks_after(SystemTime::now()).unwrap().next().unwrap();
    let last = yearly.ticks_after(next - 400 * DAY).unwrap().next().unwrap();
    yearly.__clock(move || last).run_once(async |_| ()).await.unwrap();

    let (job, problems, rows) = seen(&store, &key, JobState::Idle).await;

    assert_eq!((job.last_tick, job.last_state, &*job.last_by), (last, TickState::Done, "web-1"));
    assert_eq!((job.key, job.next_tick, problems, rows), (key, Some(next), 0, 0));
}

async fn tick_is_undone_after_its_window_until_a_repair(store: Store) {
    let (key, locks) = (unique_key("job"), store.client());
    let job = |tick| daily_at(&locks, &key, tick).until_done(HOUR);
    let [failed, later] = [midnight(2), midnight(1)];
    job(failed).run_once(fail).await.unwrap();
    job(later).run_once(async |_| ()).await.unwrap();

    let (report, problems, rows) = seen(&store, &key, JobState::Undone).await;
    assert_eq!((report.undone, report.last_tick, problems, rows), (vec![failed], later, 1, 0));

    let repaired = job(SystemTime::now()).run_for(failed, async |_| ()).await;
    assert_eq!(repaired.unwrap(), TickOutcome::Done);
    assert_eq!(store.client().survey(&key).once().await.unwrap().problems(), 0);
}

async fn job_whose_next_tick_nobody_begins_is_overdue_and_no_problem(store: Store) {
    let (key, tick) = (unique_key("job"), midnight(2));
    daily_at(&store.client(), &key, tick).run_once(async |_| ()).await.unwrap();

    let (job, problems, _) = seen(&store, &key, JobState::Overdue).await;

    assert_eq!((job.next_tick, problems), (Some(tick + DAY), 0));
}

async fn failed_tick_is_unfinished_only_with_until_done(store: Store) {
    let (plain, repeated, locks) = (unique_key("plain"), unique_key("repeated"), store.client());
    let job = |key: &str| locks.job(literal(key)).at(SystemTime::now());
    job(&plain).run_once(fail).await.unwrap();
    job(&repeated).until_done(HOUR).run_once(fail).await.unwrap();

    for (key, state) in [(plain, JobState::Idle), (repeated, JobState::Unfinished)] {
        let (job, problems, rows) = seen(&store, &key, state).await;

        assert_eq!((job.last_state, problems, rows), (TickState::Begun, 0, 0), "{key}");
    }
}

async fn running_job_names_its_instance_and_whether_a_stopped_tick_is_repeated(store: Store) {
    for is_until_done in [false, true] {
        let key = unique_key("job");
        let locks = store.builder().instance("web-1").lease(LONG).build().unwrap();
        let tick = UNIX_EPOCH + Duration::from_secs(UNIX_EPOCH.elapsed().unwrap().as_secs());
        let job = locks.job(literal(&key)).at(tick);
        let job = if is_until_done { job.until_done(HOUR) } else { job };
        let running = tokio::spawn(job.run(|_| pending::<()>()));

        let (job, problems, rows) = seen(&store, &key, JobState::Running).await;

        assert_eq!(job.run.unwrap().holder.owner().instance(), Some("web-1"));
        assert_eq!((job.would_repeat, problems, rows), (Some(is_until_done), 0, 0));
        let repeats_until = is_until_done.then_some(tick + HOUR);
        assert_eq!((job.run_tick, job.repeats_until), (Some(tick), repeats_until));
        running.abort();
    }
}

async fn repair_that_has_waited_behind_a_missed_tick_is_not_taken_for_that_tick(store: Store) {
    let (key, locks) = (unique_key("job"), store.client());
    let blocker = store.client().on(&key).acquire().await.unwrap();
    let now = UNIX_EPOCH + Duration::from_secs(UNIX_EPOCH.elapsed().unwrap().as_secs());
    let (missed, repaired) = (now - HOUR, now - DAY);
    // Its clock stands still until the repair has queued, so that a slow machine cannot end the window before.
    let end = Arc::new(OnceLock::new());
    let (ended, last_moment) = (Arc::clone(&end), now - Duration::from_secs(1));
    let scheduled = locks.job(literal(&key)).at(missed).until_done(HOUR);
    let scheduled = scheduled.__clock(move || *ended.get().unwrap_or(&last_moment));
    let scheduled = tokio::spawn(async move { scheduled.run_once(async |_| ()).await });
    let are_waiting =
        async |count| locks.stats().locks.iter().map(|it| it.waiting).sum::<usize>() >= count;
    eventually("the tick waits", LONG, async || are_waiting(1).await).await;
    let (repair, has_begun) = (locks.job(literal(&key)).at(repaired), Arc::new(Notify::new()));
    let begins = Arc::clone(&has_begun);
    let work = move |_| {
        begins.notify_one();
        pending::<()>()
    };
    let repair = tokio::spawn(async move { repair.run_for(repaired, work).await });
    eventually("the repair waits too", LONG, async || are_waiting(2).await).await;

    end.set(now + HOUR).unwrap();
    assert_eq!(scheduled.await.unwrap().unwrap(), TickOutcome::Undone);
    blocker.release().await.unwrap();
    has_begun.notified().await;

    let is_not_running = async || {
        let (job, ..) = seen(&store, &key, JobState::Undone).await;
        job.run.is_some() && job.run_tick != Some(missed)
    };
    eventually("the missed tick is not shown as running", LONG, is_not_running).await;
    repair.abort();
}

/// MySQL has the lowest limit.
async fn job_runs_under_the_longest_instance_name(store: Store) {
    let locks = store.builder().instance("x".repeat(980)).build().unwrap();
    let job = locks.job(literal(&unique_key("job"))).at(SystemTime::now());

    assert_eq!(job.run_once(async |_| ()).await.unwrap(), TickOutcome::Done);
}

async fn key_that_only_looks_like_a_tick_makes_no_job(store: Store) {
    let (prefix, locks) = (unique_key("upload"), store.client());
    let key = format!("{prefix}:42:{}", UNIX_EPOCH.elapsed().unwrap().as_millis());
    locks.on(&key).min_hold(HOUR).run(async |_| ()).await.unwrap();

    let overview = store.client().survey(&prefix).once().await.unwrap();

    assert!(overview.jobs.is_empty(), "{overview:?}");
    assert!(overview.locks[0].has_own_row() && overview.locks[0].tick.is_none(), "{overview:?}");
}

#[tokio::test(start_paused = true)]
async fn marks_and_the_schedules_key_stay_among_the_locks_without_rows() {
    let locks = LockClient::in_memory();
    let job = locks.job(literal("invoices")).every(DAY).until_done(DAY);
    job.run_once(async |_| ()).await.unwrap();
    // A job may keep a key of its own that looks like an ancient tick.
    locks.on("invoices:17").min_hold(HOUR).run(async |_| ()).await.unwrap();
    job.spawn(async |_| ());
    sleep(Duration::from_mins(1)).await;

    let overview = locks.survey("").once().await.unwrap();

    let (rows, marks): (Vec<_>, Vec<&LockReport>) =
        overview.locks.iter().partition(|it| it.has_own_row());
    assert_eq!(Vec::from_iter(rows.iter().map(|it| &it.key)), ["invoices:17"]);
    assert!(marks.iter().all(|it| it.is_mark && it.state == LockState::Resting), "{marks:?}");
    assert!(marks.iter().any(|it| it.key.ends_with(":since") && it.tick.is_none()), "{marks:?}");
    assert!(marks.iter().any(|it| it.key.ends_with(":done") && it.tick == Some(TickState::Done)));
}

#[tokio::test]
async fn tick_whose_instance_has_died_is_unfinished_once_its_lock_has_expired() {
    let server = RedisServer::start();
    let (viewer, proxy) = (patient(server.url()).build().unwrap(), Proxy::start(server.address()));
    let job = patient(proxy.url()).build().unwrap().job(literal("invoices"));
    let job = job.at(SystemTime::now() - HOUR).until_done(DAY).lease(Duration::from_secs(3));
    tokio::spawn(job.run(|_| pending::<()>()));
    let monitor = viewer.survey("").follow();
    let is_seen = async |state| {
        let overviews = [monitor.overview(), viewer.survey("").once().await.unwrap()];
        overviews.iter().all(|it| it.jobs.iter().any(|job| job.state == state))
    };
    eventually("it runs", LONG, async || is_seen(JobState::Running).await).await;

    proxy.stall();

    eventually("it is unfinished", LONG, async || is_seen(JobState::Unfinished).await).await;
}

/// The process that runs the job learns of a release sooner than its scan finds the done mark.
#[tokio::test(start_paused = true)]
async fn healthy_job_is_only_ever_running_or_idle_in_its_own_process() {
    let locks = LockClient::in_memory();
    let (monitor, mut states) = (locks.survey("").follow(), Vec::new());

    for second in 0..20 {
        // So late that nothing excuses a missing done mark.
        let tick = SystemTime::now() - HOUR + Duration::from_secs(second);
        let job = locks.job(literal("invoices")).at(tick).until_done(DAY);
        let run = tokio::spawn(job.run(|_| sleep(ms(1_430))));
        for _ in 0..30 {
            sleep(ms(70)).await;
            states.extend(monitor.overview().jobs.iter().map(|job| job.state));
        }
        run.await.unwrap().unwrap();
    }

    states.sort();
    states.dedup();
    assert_eq!(states, [JobState::Running, JobState::Idle]);
}

#[tokio::test(start_paused = true)]
async fn monitor_finds_a_lock_behind_more_marks_than_it_has_room_for_locks() {
    let store = Store::memory();
    let (tick, owner) =
        (UNIX_EPOCH.elapsed().unwrap().as_millis(), format!("web-1;job=0,0/{:032}", 0));
    for number in 0..50_001 {
        store.put_foreign(&format!("jobs:{number}:{tick}"), &owner, Some(HOUR)).await;
    }
    let _held = store.client().on("stock").lease(HOUR).acquire().await.unwrap();
    let monitor = store.client().survey("").follow();

    while !monitor.overview().is_complete {
        sleep(Duration::from_secs(5)).await;
    }

    let overview = monitor.overview();
    let rows = overview.locks.iter().filter(|lock| lock.has_own_row()).count();
    assert_eq!((rows, overview.jobs.len()), (1, 50_001));
}
