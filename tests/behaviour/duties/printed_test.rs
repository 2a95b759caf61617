use std::time::SystemTime;

use distlock::jobs::TickOutcome;
use distlock::{LockClient, LockKey};

#[tokio::test]
async fn invoices_are_written() {
    let locks = LockClient::in_memory();
    let job = locks.job(LockKey::literal("jobs:invoices")).at(SystemTime::now());
    let outcome = locks.scope_default(job.run_once(invoice)).await;
    assert_eq!(outcome.unwrap(), TickOutcome::Done);
}
