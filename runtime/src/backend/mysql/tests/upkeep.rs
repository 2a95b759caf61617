//! Old rows and connections go away, and requests keep their order though a row is locked.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::Database;
use crate::backend::contract::{CLAIM, LEASE, TestStore, hold, lock};
use crate::backend::mysql::MysqlBackend;
use crate::backend::{Acquired, Backend, Released, Renewal};

async fn keep_locked(database: &Database, key: &str) -> Conn {
    let mut somebody = database.connect().await;
    let row = format!("SELECT * FROM distlock_locks WHERE name = '{key}' FOR UPDATE");
    somebody.query_drop(format!("START TRANSACTION; {row}")).await.unwrap();
    somebody
}

/// A hold with `min_hold` ends by a renewal, so a scheduler may never send a release.
#[tokio::test]
async fn old_rows_go_away_without_releases_and_beside_a_locked_row() {
    let database = Database::new();
    database.run(
        "INSERT INTO distlock_locks VALUES ('old', 'job', 0, UTC_TIMESTAMP(6) - INTERVAL 2 HOUR)",
    );
    let channel = database.backend().open().await.unwrap();
    let [stuck, ours] = ["stuck", "k"].map(|key| lock(key, "ours"));
    hold(&*channel, &stuck).await;
    hold(&*channel, &ours).await;
    let mut somebody = keep_locked(&database, "stuck").await;
    let mut reader = database.connect().await;

    // Each cleans up with a chance of 1 in 100, so bad luck cannot exhaust this loop.
    for _ in 0..10_000 {
        channel
            .renew(&[Renewal { shortens: true, ..Renewal::new(ours.clone(), LEASE) }])
            .await
            .unwrap();
        let names: Vec<String> =
            reader.query("SELECT name FROM distlock_locks ORDER BY name").await.unwrap();
        if names == ["k", "stuck"] {
            return somebody.query_drop("COMMIT").await.unwrap();
        }
    }
    panic!("the old row stays");
}

#[tokio::test]
async fn a_release_does_not_pass_the_acquire_that_waits_for_its_row() {
    let database = Database::new();
    let channel = database.backend().open().await.unwrap();
    let ours = lock("k", "ours");
    hold(&*channel, &ours).await;
    channel.release(&ours, CLAIM).await.unwrap();
    let mut somebody = keep_locked(&database, "k").await;

    let meanwhile = async {
        // These are sent after the acquire, which has then found its row locked.
        for other in 0..20 {
            hold(&*channel, &lock(&format!("other{other}"), "ours")).await;
        }
        somebody.query_drop("COMMIT").await.unwrap();
        channel.release(&ours, CLAIM).await
    };
    let (acquired, released) = tokio::join!(biased; channel.acquire(&ours, LEASE), meanwhile);

    assert_eq!((acquired.unwrap(), released.unwrap()), (Acquired::Granted, Released::Freed));
}

#[test]
fn nothing_is_kept_of_a_runtime_that_has_ended() {
    let database = Database::new();
    let backend = MysqlBackend::new(database.config());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let channel = runtime.block_on(backend.open()).unwrap();
    assert_eq!((channel.is_open(), backend.channel_count()), (true, 1));
    drop(runtime);
    assert_eq!((channel.is_open(), backend.channel_count()), (false, 0));
}

#[tokio::test]
async fn a_step_that_fails_halfway_keeps_no_row_locked() {
    let database = Database::new();
    let admin = database.backend().open().await.unwrap().into_admin().unwrap();
    let ours = lock("k", "ours");
    hold(&*admin, &ours).await;

    admin.replace(None, &lock("k", &"too long".repeat(200)), LEASE).await.unwrap_err();

    let other = database.backend().open().await.unwrap();
    assert_eq!(other.release(&ours, CLAIM).await.unwrap(), Released::Freed);
}
