//! Warnings about schedules that do not do what they seem to say.

use std::time::{Duration, UNIX_EPOCH};

use distlock::jobs::Job;
use distlock::{LockClient, LockKey};

use crate::log::{about, warnings};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

/// A job whose clock stands at a midnight.
fn job(key: &'static str) -> Job {
    LockClient::in_memory().job(LockKey::literal(key)).__clock(|| UNIX_EPOCH + DAY)
}

async fn start_twice(job: &Job) {
    for _ in 0..2 {
        job.run_once(|_| async {}).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn at_with_another_schedule_gets_one_warning_and_the_last_schedule_applies() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let time = UNIX_EPOCH + DAY;
    for (key, job, ticks) in [
        ("every-at", job("every-at").every(DAY).at(time), 1),
        ("at-every", job("at-every").at(time).every(DAY), 3),
        ("cron-at", job("cron-at").cron("@daily", "UTC").at(time), 1),
        ("at-cron", job("at-cron").at(time).cron("@daily", "UTC"), 3),
        ("every-at-at", job("every-at-at").every(DAY).at(time + HOUR).at(time), 1),
    ] {
        start_twice(&job).await;

        assert_eq!(job.ticks_after(UNIX_EPOCH).unwrap().take(3).count(), ticks, "{key}");
        let [warning] = &about(&format!("key={key} "))[..] else { panic!("{:?}", warnings()) };
        assert!(warning.starts_with("WARN") && warning.contains("use cron(..)"), "{warning}");
    }

    let mut runs = 0;
    let work = |_| {
        runs += 1;
        async {}
    };
    job("run").every(DAY).at(time).run(work).await.unwrap();
    assert_eq!((runs, about("key=run ").len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn any_other_second_schedule_replaces_the_first_without_a_warning() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let time = UNIX_EPOCH + DAY;
    for job in [
        job("job").at(time),
        job("job").at(time - HOUR).at(time),
        job("job").every(HOUR).every(DAY),
        job("job").every(HOUR).cron("@daily", "UTC"),
        job("job").cron("@hourly", "UTC").every(DAY),
        job("job").cron("@hourly", "UTC").cron("@daily", "UTC"),
    ] {
        start_twice(&job).await;

        assert_eq!(job.ticks_after(UNIX_EPOCH).unwrap().next(), Some(time), "{job:?}");
    }

    assert_eq!(*warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn cron_step_that_is_larger_than_its_field_gets_one_warning() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    for (expression, field, period) in [
        ("*/90 * * * *", "minute", HOUR),
        ("*/61 * * * *", "minute", HOUR),
        ("0/90 * * * *", "minute", HOUR),
        ("0,0-59/90 * * * *", "minute", HOUR),
        ("0 */90 * * * *", "minute", HOUR),
        ("0 */48 * * *", "hour", DAY),
        ("0 */25 * * *", "hour", DAY),
        ("0 0 */48 * * ? *", "hour", DAY),
        ("*/90 * * * * *", "second", HOUR / 60),
        ("0 0 */45 * *", "day", 28 * DAY),
        ("0 0 1 */18 *", "month", 365 * DAY),
        ("0 0 * * */14", "weekday", 7 * DAY),
    ] {
        let job = job("job").cron(expression, "UTC");

        start_twice(&job).await;

        let ticks: Vec<_> = job.ticks_after(UNIX_EPOCH).unwrap().take(2).collect();
        assert_eq!(ticks[0] + period, ticks[1], "{expression}");
        let told = about(&format!("expression={expression} distlock."));
        let [warning] = &told[..] else { panic!("{expression}: {told:?}") };
        assert!(warning.starts_with("WARN") && warning.contains("use every(..)"), "{warning}");
        assert!(warning.contains(&format!("field={field} ")), "{warning}");
    }
}

#[tokio::test(start_paused = true)]
async fn cron_step_up_to_the_size_of_its_field_is_silent() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    for expression in [
        "*/60 * * * *",
        "0 */24 * * *",
        "*/30 */12 * * *",
        "*/60 */60 */24 * * *",
        "0 */30 * * * *",
        "0 0 */31 */12 *",
        "0 0 * * */7",
        "@daily",
    ] {
        start_twice(&job("job").cron(expression, "UTC")).await;
    }

    assert_eq!(about("expression="), [""; 0]);
}
