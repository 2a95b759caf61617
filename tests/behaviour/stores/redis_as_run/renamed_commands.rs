//! Servers that were hardened with `rename-command`.

use testkit::{RedisServer, patient, woken_within};

use super::{assert_locks_at, refusal_of, serve_all_slots};
use crate::common::{LONG, LockText, WOKEN, queued_at, unpolled};

fn without(command: &str) -> RedisServer {
    RedisServer::with_arguments(&["--rename-command", command, ""])
}

#[tokio::test]
async fn waiters_are_woken_without_eval() {
    let server = without("EVAL");
    let locks = unpolled(patient(server.url()));
    let holder = patient(server.url()).lease(LONG).build().unwrap();
    let guard = holder.on("stock").wait(LONG).acquire().await.unwrap();
    let waiter = tokio::spawn(locks.on("stock").wait(LONG).acquire());
    queued_at(&server, "stock", 1).await;
    let places: Vec<String> = server.run(&["HVALS", "distlock:{stock}:waiters"]);
    assert!(!places[0].ends_with(' '), "it names no channel: {places:?}");
    guard.release().await.unwrap();
    woken_within(WOKEN, waiter).await.unwrap().unwrap().unwrap().release().await.unwrap();
}

#[tokio::test]
async fn flushed_scripts_are_loaded_again_without_eval() {
    let node =
        RedisServer::with_arguments(&["--cluster-enabled", "yes", "--rename-command", "EVAL", ""]);
    serve_all_slots(&node).await;
    let plain = without("EVAL");
    for (scheme, server) in
        [("redis", &plain), ("redisson+redis", &plain), ("redis-cluster", &node)]
    {
        let builder = patient(format!("{scheme}://{}", server.address())).wait(LONG).lease(LONG);
        let locks = builder.connect().await.unwrap();
        let guard = locks.on("stock").acquire().await.unwrap();

        server.run::<()>(&["SCRIPT", "FLUSH"]);

        guard.release().await.unwrap();
        assert!(!server.run::<bool>(&["EXISTS", "stock"]), "{scheme}");
    }
}

#[tokio::test]
async fn permissions_are_checked_without_eval() {
    let server = without("EVAL");
    server.run::<()>(&["ACL", "SETUSER", "app", "on", ">sesame", "~*", "&*", "+@all", "-del"]);

    let text = refusal_of(&format!("redis://app:sesame@{}", server.address())).await;

    assert!(text.contains("grant +del"), "{text}");
}

#[tokio::test]
async fn server_without_del_is_refused_where_releases_need_it() {
    let server = without("DEL");

    let text = refusal_of(&server.url()).await;

    assert!(text.contains("release") && text.contains("DEL"), "{text}");
    assert_locks_at(&format!("redisson+{}", server.url()), &server).await;
}
