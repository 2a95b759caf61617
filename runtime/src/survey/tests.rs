//! What a survey costs the process that holds the locks.

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::sleep;

use crate::client::LockClient;
use crate::key::LockKey;
use crate::state::watchdog::LISTED;

/// How often `survey` lists each hold of a client that has so many `holds`. It returns the number of
/// locks that it has found.
async fn listings(holds: usize, survey: impl AsyncFn(&LockClient) -> usize) -> usize {
    let locks = LockClient::in_memory();
    let acquire = |id| locks.lock(LockKey::verbatim(format!("lock:{id}"))).acquire();
    let _guards = try_join_all((0..holds).map(acquire)).await.unwrap();
    LISTED.set(0);

    assert_eq!(survey(&locks).await, holds);

    LISTED.get() / holds
}

#[tokio::test(start_paused = true)]
async fn survey_lists_each_hold_no_more_often_among_ten_times_as_many() {
    let once = async |locks: &LockClient| locks.survey("").once().await.unwrap().locks.len();

    assert_eq!(listings(200, once).await, listings(20, once).await);
}

#[tokio::test(start_paused = true)]
async fn monitor_lists_the_holds_only_for_an_overview() {
    let follow = async |locks: &LockClient| {
        let monitor = locks.survey("").follow();
        assert!(!monitor.overview().is_complete);
        // Several searches and rounds of looks.
        sleep(Duration::from_secs(5)).await;
        let overview = monitor.overview();
        assert!(overview.is_complete);
        overview.locks.len()
    };

    assert_eq!(listings(200, follow).await, 2);
}
