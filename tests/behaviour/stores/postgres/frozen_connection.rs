//! An idle connection stays open, but nothing passes any more, as when a firewall has forgotten it.

use testkit::{Proxy, StoreServer, patient};

use super::{begin, client};
use crate::common::{LONG, LockText, SOON};

/// The timeout of the first try says nothing about the key's row, so the retry waits for it as usual.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_lock_outlasts_a_frozen_connection_and_then_a_short_transaction() {
    let server = StoreServer::start("postgres").unwrap();
    let addresses = server.addresses();
    let (url, link) = (server.url_by(&addresses), Proxy::blind(addresses[0]));
    client(&url).await;
    let locks = patient(server.url_by(&[link.address()])).response_timeout(SOON).build().unwrap();
    locks.on("warm").lease(LONG).run(async |_| ()).await.unwrap();
    link.blackhole();
    link.heal();
    let somebody = begin(&url, "INSERT INTO distlock.locks VALUES ('k', 'expired', now())").await;

    let (guard, ()) = tokio::try_join!(
        async { locks.on("k").try_acquire().await.map_err(|it| format!("the try-lock: {it}")) },
        async { somebody.batch_execute(COMMIT_LATE).await.map_err(|it| format!("{it:?}")) },
    )
    .unwrap();

    assert!(guard.is_some());
}

/// Commits 100 ms after an acquire has begun to wait for this transaction.
const COMMIT_LATE: &str = "
    SET LOCAL statement_timeout = '60s';
    DO $$ BEGIN
        WHILE NOT EXISTS (
            SELECT FROM pg_stat_activity
            WHERE query LIKE '%acquire%' AND pg_backend_pid() = ANY (pg_blocking_pids(pid))
        ) LOOP
            PERFORM pg_sleep(0.005), pg_stat_clear_snapshot();
        END LOOP;
    END $$;
    SELECT pg_sleep(0.1);
    COMMIT";
