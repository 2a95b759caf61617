//! `run_for` runs the work now for a tick of any date, under the job's lock, and a success marks the tick as done.

use std::cell::Cell;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::jobs::{Job, TickOutcome};
use distlock::{LockClient, LockErrorKind};
use testkit::{Store, on_every_store, unique_key};
use tokio::time::sleep;

use super::nights::{DAY, HOUR, KEY, MIDNIGHT, MINUTE, Night, SECOND};
use crate::common::{literal, ms};

on_every_store! {
    old_tick_runs_until_it_has_succeeded_once: min_hold,
}

const SETTINGS: [fn(Job) -> Job; 2] = [|job| job, |job| job.until_done(6 * HOUR)];

fn midnight() -> SystemTime {
    UNIX_EPOCH + MIDNIGHT
}

async fn old_tick_runs_until_it_has_succeeded_once(store: Store) {
    for setting in SETTINGS {
        let (key, locks, ran) = (literal(&unique_key("job")), store.client(), Cell::new(None));
        let job = setting(locks.job(&key).cron("30 2 * * *", "UTC").unwrap());
        let leap_day = UNIX_EPOCH + 19_782 * DAY + 150 * MINUTE;

        let failed = job.run_for(leap_day, async |_| Err::<(), _>("no database")).await;
        let done = job
            .run_for(leap_day, async |tick| ran.set(Some((tick.instant(), locks.holds(&key)))))
            .await;
        let again = job.run_for(leap_day, async |_| ran.set(None)).await;

        let outcomes = [failed, done, again].map(Result::unwrap);
        assert_eq!(outcomes, [TickOutcome::Failed, TickOutcome::Done, TickOutcome::Elsewhere]);
        assert_eq!(ran.get(), Some((leap_day, true)));
    }
}

#[tokio::test(start_paused = true)]
async fn tick_that_the_schedule_is_running_is_awaited_and_not_repeated() {
    for setting in SETTINGS {
        let night = Night::new(MINUTE);
        night.start(0, setting);
        night.until(SECOND).await;
        let job = setting(night.job(&night.store.client()));

        let outcome = job.run_for(midnight(), |tick| night.clone().work(1, tick)).await;

        assert_eq!((outcome.unwrap(), night.runs().len()), (TickOutcome::Elsewhere, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn repair_beside_failing_instances_runs_immediately_and_ends_their_attempts() {
    let night = Night::new(SECOND);
    night.set_database_down(true);
    let _instances = [0, 1, 2].map(|number| night.start(number, SETTINGS[1]));
    night.until(HOUR).await;
    let job = SETTINGS[1](night.job(&night.store.client()));

    let outcome = job.run_for(midnight(), async |_| ()).await;

    assert_eq!(outcome.unwrap(), TickOutcome::Done);
    assert!(night.now() <= HOUR + SECOND, "{:?}", night.now());
    let attempts = night.runs().len();
    sleep(6 * HOUR).await;
    assert_eq!(night.runs().len(), attempts);
}

#[tokio::test(start_paused = true)]
async fn future_tick_still_runs_at_its_time() {
    // The second run lasts beyond that time.
    for length in [ms(1), 2 * SECOND] {
        for setting in SETTINGS {
            let night = Night::new(SECOND);
            night.start(0, setting);
            let job = setting(night.job(&night.store.client()));

            let outcome = job.run_for(midnight(), |_| sleep(length)).await;

            night.until(MINUTE).await;
            assert_eq!(outcome.unwrap(), TickOutcome::Done);
            assert_eq!(night.completed(), [Duration::ZERO], "{length:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn instant_that_is_no_tick_is_refused() {
    let job = LockClient::in_memory().job(literal(KEY)).every(DAY);
    for instant in [midnight() + ms(1), midnight() - ms(1), midnight() + HOUR, UNIX_EPOCH - DAY] {
        let error = job.run_for(instant, async |_| panic!("it runs")).await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Config);
        assert!(error.to_string().contains("ticks_after"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn repaired_tick_stays_done_while_its_claim_lasts_although_the_period_has_shrunk() {
    let night = Night::new(SECOND);
    night.set_database_down(true);
    let daily = night.start(0, SETTINGS[1]);
    night.until(7 * HOUR).await;
    daily.stop().await;
    let hourly = night.job(&night.store.client()).every(HOUR);
    assert_eq!(hourly.run_for(midnight(), async |_| ()).await.unwrap(), TickOutcome::Done);

    night.until(DAY + 20 * HOUR).await;

    assert_eq!(hourly.run_for(midnight(), async |_| ()).await.unwrap(), TickOutcome::Elsewhere);
}
