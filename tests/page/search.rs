//! Finding the locks of other processes.

use std::time::Duration;

use distlock::{LockClient, LockKey};
use redis::AsyncCommands;
use testkit::{RedisServer, eventually};

use crate::requests::locks;
use crate::{PATIENCE, app, page_of, patient};

/// How many pages of keys the server was asked for.
async fn scans(server: &RedisServer) -> u64 {
    let mut connection = server.connection().await;
    let stats: String =
        redis::cmd("INFO").arg("commandstats").query_async(&mut connection).await.unwrap();
    let calls = stats.split_once("cmdstat_scan:calls=").map_or("0", |(_, rest)| rest);
    calls.split(',').next().unwrap().parse().unwrap()
}

/// Waits until no page searches the server any more.
pub(crate) async fn search_ends(server: &RedisServer) {
    let mut before = scans(server).await;
    let is_over = async || {
        tokio::time::sleep(Duration::from_secs(3)).await;
        std::mem::replace(&mut before, scans(server).await) == before
    };
    eventually("the search ends", PATIENCE, is_over).await;
}

#[tokio::test]
async fn viewers_share_one_search_that_ends_after_the_last_one() {
    let server = RedisServer::start();
    let mut connection = server.connection().await;
    for thousand in 0..30 {
        let values: Vec<_> =
            (0..1000).map(|key| (format!("cache:{thousand}:{key}"), "x")).collect();
        let () = connection.mset(&values).await.unwrap();
    }
    let connect = || patient(LockClient::builder().url(server.url()));
    let (elsewhere, here) = (connect(), connect());
    let _guard = elsewhere.lock(LockKey::literal("a")).acquire().await.unwrap();
    let page = page_of(&here);
    let viewers: Vec<_> = (0..5).map(|_| app(page.clone())).collect();

    let all_found = async || {
        let mut found = 0;
        for viewer in &viewers {
            let answer = locks(viewer, "").await;
            found += usize::from(answer["complete"] == true && answer["locks"][0]["key"] == "a");
        }
        found == viewers.len()
    };
    eventually("all see the lock", PATIENCE, all_found).await;

    // One search takes just over twenty pages, and a second may have begun. Five searches would
    // take a hundred.
    let scanned = scans(&server).await;
    assert!((20..80).contains(&scanned), "{scanned}");
    // The viewers have stopped polling.
    search_ends(&server).await;
}

#[tokio::test]
async fn waiters_of_all_processes_are_counted() {
    let server = RedisServer::start();
    let connect = || patient(LockClient::builder().url(server.url()));
    let (holder, other, viewer) = (connect(), connect(), connect());
    let key = LockKey::literal("a");
    let guard = holder.lock(&key).acquire().await.unwrap();
    let waiting: Vec<_> = [&other, &viewer, &viewer]
        .map(|client| tokio::spawn(client.lock(&key).run(async |_| ())))
        .into();
    let app = app(page_of(&viewer));

    let is_right = async || locks(&app, "").await["waiting"] == 3;
    eventually("three wait", PATIENCE, is_right).await;

    // A released lock disappears from the page.
    drop(guard);
    for task in waiting {
        task.await.unwrap().unwrap();
    }
    let is_empty = async || locks(&app, "").await["total"] == 0;
    eventually("the lock is free", PATIENCE, is_empty).await;
}
