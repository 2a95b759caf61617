//! Servers and users that do not allow everything.

use std::time::Duration;

use distlock::{LockClient, LockErrorKind};
use futures_util::future::join_all;
use testkit::scripts::{RENEW, call_of};
use testkit::{Cluster, RedisServer, eventually, patient, unique_key};

use crate::common::{LONG, LockText, RENEWED, SOON, queued_at, renews};

async fn run<T: redis::FromRedisValue>(server: &RedisServer, words: &[&str]) -> T {
    let mut command = redis::cmd(words[0]);
    command.arg(&words[1..]).query_async(&mut server.connection().await).await.unwrap()
}

/// Passes a lock from one client to another, which has the default `wait`.
async fn passes_on(server: &RedisServer, url: &str, key: &str) {
    let [first, second] = [(); 2].map(|()| patient(url).build().unwrap());
    let guard = first.on(key).acquire().await.unwrap();
    let waiter = tokio::spawn({
        let key = key.to_owned();
        async move { second.on(&key).acquire().await }
    });
    queued_at(server, key, 1).await;
    guard.release().await.unwrap();
    waiter.await.unwrap().unwrap().release().await.unwrap();
}

async fn draws(url: &str, key: &str) {
    let locks = patient(url).connect().await.unwrap();
    let [first, second] = [
        locks.on(key).fencing().acquire().await.unwrap(),
        locks.on(&format!("{key}:2")).fencing().acquire().await.unwrap(),
    ];
    assert!(first.fencing_token().await.unwrap() < second.fencing_token().await.unwrap());
    first.release().await.unwrap();
    second.release().await.unwrap();
}

/// Some providers do not let scripts ask for the time. Redis 6.2 has no other way to tell it, so there
/// only a call that need not wait gets a lock, as the manual says.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_do_without_the_time_where_it_is_unknown() {
    let server = RedisServer::with_arguments(&["--rename-command", "TIME", ""]);
    let key = unique_key("no-time");
    if testkit::is_redis_6() {
        let [first, second] = [(); 2].map(|()| patient(server.url()).wait(SOON).build().unwrap());
        let guard = first.on(&key).acquire().await.unwrap();
        let error = second.on(&key).acquire().await.unwrap_err();
        assert!(format!("{error:#}").contains("Unknown Redis command"), "{error}");
        guard.release().await.unwrap();
        return second.on(&key).acquire().await.unwrap().release().await.unwrap();
    }
    passes_on(&server, &server.url(), &key).await;
    draws(&server.url(), &key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_go_by_timer_where_subscriptions_are_unknown() {
    let server = RedisServer::with_arguments(&["--rename-command", "SUBSCRIBE", ""]);
    passes_on(&server, &server.url(), &unique_key("no-subscriptions")).await;
}

/// The words of the `ACL SETUSER locks` line that `page` prints for a single server.
fn documented(page: &'static str) -> Vec<&'static str> {
    let section = testkit::section(page, "Permissions");
    let line = section.lines().find(|line| line.starts_with("ACL SETUSER locks "));
    line.expect("a line to copy").split(' ').collect()
}

async fn sign_up(server: &RedisServer, rights: &[&str]) -> String {
    let words = [&["ACL", "SETUSER", "app", "reset"][..], &rights[3..]].concat();
    run::<()>(server, &words).await;
    server.url().replace("//", "//app:password@")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_optional_permission_may_be_missing() {
    let server = RedisServer::start();
    let all = documented(include_str!("../../../runtime/docs/redis.md"));
    for missing in [
        "nothing",
        "+publish",
        "+subscribe",
        "&distlock:*",
        "+script|load",
        "+mget",
        "+info",
        "+hello",
    ] {
        let rights: Vec<_> = all.iter().copied().filter(|right| *right != missing).collect();
        let url = sign_up(&server, &rights).await;
        println!("without {missing}");
        passes_on(&server, &url, &unique_key("stock:right")).await;
    }
    draws(&sign_up(&server, &all).await, &unique_key("stock:token")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_permission_is_named_before_any_locked_function_runs() {
    let server = RedisServer::start();
    let all = documented(include_str!("../../../runtime/docs/redis.md"));
    for missing in [
        "+eval",
        "+evalsha",
        "+get",
        "+del",
        "+exists",
        "+pexpire",
        "+zrange",
        "+time",
        "~distlock:*",
    ] {
        let rights: Vec<_> = all.iter().copied().filter(|right| *right != missing).collect();
        let url = sign_up(&server, &rights).await;
        let error = LockClient::connect(&url).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
        assert!(!error.is_retryable(), "{error}");
        assert!(error.to_string().contains(missing), "{missing}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_keys_of_distlock_are_named_on_a_cluster() {
    let cluster = tokio::task::block_in_place(Cluster::start);
    let grant = |permissions: &[&str]| {
        for node in cluster.primaries() {
            node.run::<()>(&[&["ACL", "SETUSER", "shop"], permissions].concat());
        }
    };
    grant(&["on", ">sesame", "~shop:*", "&*", "+@all"]);
    let url = cluster.url().replace("://", "://shop:sesame@");

    let error = LockClient::connect(&url).await.unwrap_err();

    assert!(error.to_string().contains("~distlock:*"), "{error}");
    grant(&["~distlock:*"]);
    let locks = patient(url).connect().await.unwrap();
    assert!(locks.on("shop:stock").try_acquire().await.unwrap().is_some());
}

/// Some providers refuse scripts that use keys without declaring them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_of_several_slots_are_renewed_where_scripts_must_declare_their_keys() {
    let (server, proxy) = Cluster::node_behind_proxy(&["--cluster-enabled", "yes"]);
    // List every slot: Redis 6.2 has no `ADDSLOTSRANGE`.
    let slots: Vec<_> = (0..16384).map(|slot| slot.to_string()).collect();
    let words = ["CLUSTER", "ADDSLOTS"].into_iter().chain(slots.iter().map(String::as_str));
    run::<()>(&server, &words.collect::<Vec<_>>()).await;
    eventually("the cluster is ready", Duration::from_secs(20), async || {
        run::<String>(&server, &["CLUSTER", "INFO"]).await.contains("cluster_state:ok")
    })
    .await;
    let without_keys = format!("{} 0", call_of(RENEW));
    proxy.answer_next(&without_keys, "-ERR this script uses keys that it does not declare");
    let url = proxy.url().replace("redis://", "redis-cluster://");
    let locks = patient(&url).connect().await.unwrap();
    // Sent together, so that they are to be renewed at the same moment.
    let calls = (0..8).map(|_| locks.on(&unique_key("slot")).lease(RENEWED).acquire());
    let guards: Vec<_> = join_all(calls).await.into_iter().map(|guard| guard.unwrap()).collect();

    let is_refused = |request: &String| request.starts_with(&without_keys);
    eventually("it is tried", LONG, async || proxy.requests().iter().any(is_refused)).await;
    // That round of renewals may have gone in two requests, one right after the other.
    renews(&locks, 8).await;
    let before = proxy.requests().len();
    renews(&locks, 16).await;

    assert!(guards.iter().all(|guard| !guard.is_lost()), "lost");
    let later = proxy.requests().split_off(before);
    assert!(!later.iter().any(is_refused), "it was tried again: {later:#?}");
}
