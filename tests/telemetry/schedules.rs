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
        ("cron-at", job("cron-at").cron("@daily", "UTC").unwrap().at(time), 1),
        ("at-cron", job("at-cron").at(time).cron("@daily", "UTC").unwrap(), 3),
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
        job("job").every(HOUR).cron("@daily", "UTC").unwrap(),
        job("job").cron("@hourly", "UTC").unwrap().every(DAY),
        job("job").cron("@hourly", "UTC").unwrap().cron("@daily", "UTC").unwrap(),
    ] {
        start_twice(&job).await;

        assert_eq!(job.ticks_after(UNIX_EPOCH).unwrap().next(), Some(time), "{job:?}");
    }

    assert_eq!(*warnings(), [""; 0]);
}
