//! The page's data shows what is known, says what is not, and claims nothing else.

use std::time::Duration;

use axum::Router;
use distlock::{LockClient, LockGuard, LockKey, lock_key};
use futures_util::future::join_all;
use serde_json::Value;
use testkit::{Data, Proxy, RedisServer, eventually};
use tokio::time::sleep;

use crate::diagnosis::connected;
use crate::in_browser::two_clients;
use crate::requests::{locks, unlock};
use crate::{PATIENCE, app, page_of};

/// Polls until the page's data `is_wanted`, and returns that.
pub(crate) async fn shown(app: &Router, query: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    for _ in 0..1200 {
        let answer = locks(app, query).await;
        if is_wanted(&answer) {
            return answer;
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("the page still shows {}", locks(app, query).await);
}

async fn hold_many(client: &LockClient, prefix: &str, number: usize) -> Vec<LockGuard> {
    let hold = |at| client.lock(LockKey::verbatim(format!("{prefix}:{at}"))).acquire();
    join_all((0..number).map(hold)).await.into_iter().map(Result::unwrap).collect()
}

/// A Redis with so many other keys that one search of them takes many seconds through the proxy.
fn large_store() -> (RedisServer, Proxy) {
    let server = RedisServer::start();
    let fill = "for at = 1, 100000 do redis.call('SET', 'cache:' .. at, 'x') end";
    server.run::<()>(&["EVAL", fill, "0"]);
    let proxy = Proxy::start(server.address());
    (server, proxy)
}

#[tokio::test]
async fn hot_lock_is_shown_at_every_refresh() {
    let server = RedisServer::start();
    let mut instances = Vec::new();
    for name in ["web-1", "web-2", "web-3"] {
        instances.push(connected(server.url(), name).await);
    }
    for at in 0..12 {
        let buyer = instances[at % 3].clone();
        tokio::spawn(async move {
            let sale = || buyer.lock(lock_key!("stock")).run(|_| sleep(Duration::from_millis(20)));
            while sale().await.is_ok() {}
        });
    }
    let app = app(page_of(&instances[0]));
    shown(&app, "", |answer| answer["complete"] == true && answer["waiting"].as_u64() > Some(8))
        .await;

    for _ in 0..100 {
        let answer = locks(&app, "").await;
        assert!(answer["total"] == 1 && answer["waiting"].as_u64() > Some(0), "{answer}");
        sleep(Duration::from_millis(70)).await;
    }
}

#[tokio::test]
async fn locks_that_an_outage_has_taken_are_not_shown_as_held_after_it() {
    let (server, proxy) = large_store();
    server.run::<()>(&["SAVE"]);
    let holder = connected(server.url(), "web-2").await;
    let _guards = hold_many(&holder, "stock", 1000).await;
    let app = app(page_of(&connected(proxy.url(), "web-1").await));
    shown(&app, "", |answer| answer["total"] == 1000).await;

    server.kill();
    shown(&app, "", |answer| !answer["trouble"].is_null()).await;
    proxy.delay_replies(Duration::from_millis(20));
    server.restart(Data::Kept);

    let answer = shown(&app, "", |answer| answer["trouble"].is_null()).await;
    assert_eq!(answer["total"], 0);
}

#[tokio::test]
async fn locks_that_outlast_an_outage_are_shown_again_before_each_was_checked() {
    let (server, proxy) = large_store();
    let holder = connected(server.url(), "web-2").await;
    let _guards = hold_many(&holder, "stock", 2000).await;
    let app = app(page_of(&connected(proxy.url(), "web-1").await));
    shown(&app, "", |answer| answer["total"] == 2000).await;
    proxy.refuse();
    proxy.cut();
    shown(&app, "", |answer| !answer["trouble"].is_null()).await;

    proxy.heal();
    proxy.delay_replies(Duration::from_millis(100));

    // A round checks a hundred locks, and a page of the scan finds about thirty.
    let is_back = |it: &Value| it["trouble"].is_null() && it["total"].as_u64() > Some(1000);
    assert_eq!(shown(&app, "", is_back).await["total"], 2000);
}

#[tokio::test]
async fn lock_that_has_expired_is_free_although_a_dead_waiter_is_still_queued() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let (holder, waiter) =
        (connected(proxy.url(), "web-2").await, connected(proxy.url(), "web-3").await);
    let here = connected(server.url(), "web-1").await;
    let _held = holder.lock(lock_key!("a")).lease(Duration::from_secs(3)).acquire().await.unwrap();
    tokio::spawn(waiter.lock(lock_key!("a")).acquire());
    let is_queued = async || !here.inspect(lock_key!("a")).await.unwrap().waiting().is_empty();
    eventually("the waiter is queued", PATIENCE, is_queued).await;
    proxy.stall();

    let report = here.diagnose(lock_key!("a"), Duration::from_secs(4)).await.unwrap();

    assert!(report.holders.is_empty(), "{report:?}");
}

#[tokio::test]
async fn page_says_how_young_a_lock_may_be_missing_from_a_large_store() {
    let (_server, proxy) = large_store();
    let app = app(page_of(&connected(proxy.url(), "web-1").await));
    shown(&app, "", |answer| answer["complete"] == true).await;

    proxy.delay_replies(Duration::from_millis(300));

    let is_told = |it: &Value| it["note"].as_str().unwrap().contains("may be missing");
    assert!(shown(&app, "", is_told).await["searched_ms"].as_u64() >= Some(10_000));
}

#[tokio::test]
async fn small_store_is_not_called_large_after_it_was_frozen() {
    let server = RedisServer::start();
    let app = app(page_of(&connected(server.url(), "web-1").await));
    shown(&app, "", |answer| answer["complete"] == true).await;
    server.pause();
    shown(&app, "", |answer| answer["searched_ms"].as_u64() > Some(11_000)).await;

    server.resume();

    let is_fresh = |answer: &Value| {
        assert!(!answer["note"].as_str().unwrap().contains("large"), "{answer}");
        answer["searched_ms"].as_u64() < Some(5_000)
    };
    shown(&app, "", is_fresh).await;
}

#[tokio::test(start_paused = true)]
async fn search_finds_a_value_as_it_was_typed() {
    let here = LockClient::in_memory();
    let app = app(page_of(&here));
    for (value, typed) in [
        ("alice@example", "alice@example"),
        ("alice@example", "alice%40example"),
        ("O'Brien", "o'brien"),
        ("北京（朝阳）", "北京（朝阳）"),
        ("a/b", "a/b"),
        ("ΟΔΟΣ:ΑΣΑ", "ΟΔΟΣ"),
        ("ΟΔΟΣΑ", "ΟΔΟΣ"),
    ] {
        let lock = || here.lock(lock_key!("user:<value>"));
        let _held = lock().acquire().await.unwrap();
        lock().wait(Duration::from_millis(1)).acquire().await.unwrap_err();
        let query = typed.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>();

        let answer = locks(&app, &format!("search={query}")).await;

        assert_eq!(answer["matching"], 1, "{typed}");
        assert!(answer["failures"][0].is_object(), "{typed}");
    }
}

#[tokio::test]
async fn value_of_another_program_is_never_shown_but_can_be_deleted() {
    let server = RedisServer::start();
    server.run::<()>(&["SET", "session", "user=alice;token=s3cr3t", "EX", "600"]);
    let here = connected(server.url(), "web-1").await;
    let lock = || here.lock(lock_key!("session"));
    let error = lock().wait(Duration::from_secs(1)).acquire().await.unwrap_err();
    let status = here.inspect(lock_key!("session")).await.unwrap();
    let waiter = tokio::spawn(lock().acquire());
    let app = app(page_of(&here).allow_unlock());

    let answer = shown(&app, "", |answer| answer["total"] == 1).await;

    for text in [answer.to_string(), format!("{error} {error:?}"), format!("{status:?}")] {
        assert!(text.contains("another program's data") && !text.contains("s3cr3t"), "{text}");
    }
    assert_eq!(locks(&app, "search=s3cr3t").await["matching"], 0);
    assert_eq!(unlock(&app, &answer["locks"][0], "same-origin").await.0, 200);
    drop(waiter.await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn no_work_is_said_to_go_on_under_a_resting_key() {
    let [here, elsewhere] = two_clients();
    elsewhere.lock(lock_key!("mail")).min_hold(PATIENCE).run(async |_| ()).await.unwrap();
    let app = app(page_of(&here).allow_unlock());
    let answer = shown(&app, "", |answer| answer["locks"][0]["state"] == "resting").await;

    let (_, done) = unlock(&app, &answer["locks"][0], "same-origin").await;

    assert_eq!(serde_json::from_str::<Value>(&done).unwrap()["may_run_ms"], 0);
}

#[tokio::test]
async fn unchanged_locks_keep_their_order() {
    let server = RedisServer::start();
    let holder = connected(server.url(), "web-2").await;
    let _guards = hold_many(&holder, "stock", 400).await;
    let app = app(page_of(&connected(server.url(), "web-1").await));
    let rows = |answer: &Value| answer["locks"].as_array().unwrap().clone();
    let has_ages = async || {
        let rows = rows(&locks(&app, "").await);
        rows.len() == 400 && rows.iter().all(|row| row["holders"][0]["age_ms"].is_u64())
    };
    eventually("all ages are known", PATIENCE, has_ages).await;
    let order =
        async || Vec::from_iter(rows(&locks(&app, "").await).iter().map(|it| it["key"].clone()));
    let first = order().await;

    // The holder reports once a second.
    for _ in 0..8 {
        sleep(Duration::from_millis(500)).await;
        assert!(order().await == first);
    }
}
