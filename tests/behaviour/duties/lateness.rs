//! How late a job may run a tick, and that a deploy which changes this limit repeats no run.

use std::time::{Duration, UNIX_EPOCH};

use distlock::jobs::Job;
use testkit::Store;

use super::nights::{DAY, HOUR, KEY, MIDNIGHT, MINUTE, Night, SECOND};

#[tokio::test(start_paused = true)]
async fn deploy_that_raises_max_lateness_repeats_no_run() {
    let schedules: [fn(Job) -> Job; 2] = [|job| job, |job| job.cron("@weekly", "UTC").unwrap()];
    for schedule in schedules {
        let night = Night::new(MINUTE);
        let first_tick = schedule(night.job(&night.store.client()));
        let first_tick = first_tick.ticks_after(UNIX_EPOCH + MIDNIGHT - SECOND).unwrap().next();
        let tick = first_tick.unwrap().duration_since(UNIX_EPOCH + MIDNIGHT).unwrap();
        night.until(tick).await;
        let old = night.start(0, schedule);
        night.until(tick + 2 * MINUTE).await;
        old.stop().await;

        night.until(tick + 20 * HOUR).await;
        night.start(1, |job| schedule(job).max_lateness(23 * HOUR));
        night.until(tick + 21 * HOUR).await;

        assert_eq!(night.completed(), [tick]);
    }
}

#[tokio::test(start_paused = true)]
async fn deploy_that_raises_max_lateness_to_many_periods_repeats_no_run() {
    let night = Night::new(MINUTE);
    let old = night.start(0, |job| job.every(HOUR));
    night.until(3 * HOUR + 20 * MINUTE).await;
    old.stop().await;

    night.start(1, |job| job.every(HOUR).max_lateness(4 * HOUR));
    night.until(4 * HOUR + 20 * MINUTE).await;

    assert_eq!(night.completed(), [0, 1, 2, 3, 4].map(Duration::from_hours));
}

#[tokio::test(start_paused = true)]
async fn claim_lasts_until_the_next_tick_for_at_most_30_days_and_up_to_a_day_more_for_operators() {
    let (listing, unlisting) = (Store::memory, Store::quorum);
    for (store, period, time) in [
        (listing(), HOUR, 2 * HOUR),
        (listing(), DAY, 2 * DAY),
        (listing(), 20 * DAY, 21 * DAY),
        (listing(), 300 * DAY, 31 * DAY),
        (unlisting(), DAY, DAY),
    ] {
        let night = Night::on(store, SECOND);
        night.start(0, |job| job.every(period));
        night.until(MINUTE).await;

        let left = night.store.remaining(&format!("{KEY}:{}", MIDNIGHT.as_millis())).await;

        // Five minutes are added for clocks that differ.
        assert_eq!(left, Some(time + 4 * MINUTE), "{period:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn single_tick_is_remembered_for_its_window_and_five_minutes() {
    let settings: [fn(Job) -> Job; 2] = [|job| job.max_lateness(HOUR), |job| job.until_done(HOUR)];
    for setting in settings {
        let night = Night::new(SECOND);
        night.start_unscheduled(0, |job| setting(job.at(UNIX_EPOCH + MIDNIGHT))).ends().await;
        let claim = format!("{KEY}:{}", MIDNIGHT.as_millis());

        for (time, is_kept) in [(HOUR + 4 * MINUTE, true), (HOUR + 6 * MINUTE, false)] {
            night.until(time).await;
            for key in [claim.clone(), format!("{claim}:done")] {
                assert_eq!(night.store.owner_of(&key).await.is_some(), is_kept, "{key}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hourly_job_outlasts_an_outage_of_up_to_five_minutes() {
    for (outage, runs) in [(2 * MINUTE, 1), (290 * SECOND, 1), (310 * SECOND, 0)] {
        let night = Night::new(SECOND);
        night.start(0, |job| job.every(HOUR));

        night.outage(outage).await;
        night.until(10 * MINUTE).await;

        assert_eq!(night.completed().len(), runs, "{outage:?}");
    }
}
