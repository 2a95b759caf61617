//! New methods and fields of the types that were there before.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::survey::{Count, HolderReport, LockReport, Overview, Survey};
use distlock::{ClientStats, Job, LockClient, LockError, LockKey, LockStats};
// Pages of the manual, to which a user's documentation may link.
use distlock::guide::{formats, how_it_is_tested};

fn drained(client: &LockClient) -> impl Future<Output = ()> + Send {
    let _: fn(&LockClient) = LockClient::drain;
    LockClient::drained(client)
}

fn client_stats(stats: ClientStats) -> u64 {
    stats.failed_releases
}

fn lock_stats(stats: LockStats) -> (Duration, Duration, Option<Duration>) {
    (stats.total_wait, stats.total_hold, stats.timing_out_for)
}

/// The ticks outlive their job.
fn ticks(job: Job) -> Result<impl Iterator<Item = SystemTime> + Send + 'static, LockError> {
    let _: fn(Job) -> Job = Job::without_max_hold;
    Job::ticks_after(&job, UNIX_EPOCH)
}

fn once_paced(
    survey: Survey,
    on_page: impl FnMut(usize) + Send,
) -> impl Future<Output = Result<Overview, LockError>> + Send {
    Survey::once_paced(survey, on_page)
}

fn lock_report(report: LockReport) -> (Count, Option<Duration>) {
    let _: fn(&LockReport) -> bool = LockReport::is_judged;
    (report.holder_count, report.timing_out_for)
}

fn holder_report(report: HolderReport) -> (bool, bool) {
    (report.is_leader, report.is_judged)
}

#[test]
fn cron_step_may_begin_at_a_number() {
    let job = LockClient::in_memory().job(LockKey::literal("job")).cron("0 5/15 * * * ?", "UTC");

    let ticks: Vec<_> = ticks(job).unwrap().take(2).collect();

    assert_eq!(ticks, [5, 20].map(|minute| UNIX_EPOCH + Duration::from_secs(60 * minute)));
}

#[tokio::test]
async fn drained_client_ends_its_jobs_and_still_locks() {
    let locks = LockClient::in_memory();
    let job = locks.job(LockKey::literal("job")).every(Duration::from_secs(3600));

    let (ended, ()) = tokio::join!(job.run(|_| async {}), async { locks.drain() });
    locks.drained().await;

    ended.unwrap();
    locks.lock(LockKey::literal("key")).acquire().await.unwrap();
}
