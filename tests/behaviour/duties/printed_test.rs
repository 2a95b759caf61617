use std::time::{Duration, UNIX_EPOCH};

use distlock::jobs::TickOutcome;
use distlock::{LockClient, LockKey};

#[tokio::test]
async fn invoices_are_written_on_29_february() {
    let locks = LockClient::in_memory();
    let job = locks.job(LockKey::literal("jobs:invoices")).every(Duration::from_hours(24));
    let leap_day = UNIX_EPOCH + Duration::from_secs(1_709_164_800);
    let outcome = locks.scope_default(job.run_for(leap_day, invoice)).await;
    assert_eq!(outcome.unwrap(), TickOutcome::Done);
}
