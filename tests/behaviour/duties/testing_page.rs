//! The test of a job that `testing.md` prints.

use distlock::jobs::Tick;

include!("printed_test.rs");

/// Its own lock shows that the printed test provides a default `LockClient`.
#[distlock::distributed_lock(key = "account:7")]
async fn invoice(tick: Tick) -> Result<(), distlock::LockError> {
    tick.check()
}

#[test]
fn page_prints_the_test_that_runs() {
    let page = include_str!("../../../runtime/docs/testing.md");
    assert!(page.contains(include_str!("printed_test.rs")));
}
