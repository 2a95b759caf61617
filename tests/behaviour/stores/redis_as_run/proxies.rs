//! Proxies that dislike `HELLO`, or send a script to the server of its first key.

use std::time::Duration;

use futures_util::future::join_all;
use testkit::scripts::{ISSUE_TOKEN, call_of};
use testkit::{Keyless, Proxy, RedisServer, ShardingProxy, eventually, patient, unique_key};
use tokio::time::sleep;

use super::{assert_locks_at, refusal_of, sentinel_of, serve_all_slots, while_held};
use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED, literal, queued_at};

async fn many_locks_hold_and_leave_nothing(keyless: Keyless, scheme: &str) {
    let proxy = ShardingProxy::start(keyless, None);
    let locks = patient(format!("{scheme}://{}", proxy.address())).connect().await.unwrap();
    let keys: Vec<_> = (0..24).map(|number| format!("stock:{number}")).collect();
    let calls = keys.iter().map(|key| locks.on(key).lease(RENEWED).fencing().acquire());
    let guards: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
    let are_there = || keys.iter().filter(|key| proxy.server_of(key).run(&["EXISTS", key])).count();
    assert_eq!(are_there(), keys.len(), "each lock is where other clients look for it");

    sleep(PAST_ONE_LEASE).await;

    assert_eq!(guards.iter().filter(|guard| guard.is_lost()).count(), 0);
    for released in join_all(guards.into_iter().map(|guard| guard.release())).await {
        released.unwrap();
    }
    assert_eq!(are_there(), 0);
}

#[tokio::test]
async fn locks_go_key_by_key_through_a_proxy_that_hangs_up() {
    many_locks_hold_and_leave_nothing(Keyless::HangsUp, "redis").await;
}

#[tokio::test]
async fn locks_go_key_by_key_through_a_proxy_that_refuses() {
    many_locks_hold_and_leave_nothing(Keyless::Refuses, "redis").await;
}

#[tokio::test]
async fn locks_go_key_by_key_through_a_proxy_that_looks_like_a_server() {
    many_locks_hold_and_leave_nothing(Keyless::PassesOn, "redis").await;
}

#[tokio::test]
async fn locks_of_redisson_go_key_by_key_through_a_proxy() {
    many_locks_hold_and_leave_nothing(Keyless::PassesOn, "redisson+redis").await;
}

#[tokio::test]
async fn read_locks_hold_through_a_proxy_and_pass_to_a_waiter() {
    let proxy = ShardingProxy::start(Keyless::HangsUp, None);
    let [readers, writer] =
        [(); 2].map(|()| patient(format!("redis://{}", proxy.address())).build().unwrap());
    let keys: Vec<_> = (0..16).map(|number| format!("list:{}", number / 2)).collect();
    let calls = keys.iter().map(|key| readers.on(key).shared().lease(RENEWED).wait(LONG).acquire());
    let guards: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
    let waiter = tokio::spawn(writer.on(&keys[0]).wait(LONG).acquire());
    queued_at(proxy.server_of(&keys[0]), &keys[0], 1).await;

    sleep(PAST_ONE_LEASE).await;

    assert!(!waiter.is_finished() && guards.iter().all(|guard| !guard.is_lost()));
    for released in join_all(guards.into_iter().map(|guard| guard.release())).await {
        released.unwrap();
    }
    waiter.await.unwrap().unwrap().release().await.unwrap();
    assert!(keys.iter().all(|key| !proxy.server_of(key).run::<bool>(&["EXISTS", key])));
}

#[tokio::test]
async fn proxy_gets_the_password_by_auth() {
    for keyless in [Keyless::HangsUp, Keyless::Refuses] {
        let proxy = ShardingProxy::start(keyless, Some("sesame"));
        let url = |login: &str| format!("redis://{login}{}", proxy.address());
        for login in [":sesame@", "default:sesame@"] {
            let is_there = |key: &str| proxy.server_of(key).run::<bool>(&["EXISTS", key]);
            assert!(while_held(patient(url(login)), is_there).await);
        }
        for (login, told) in [
            ("", "asks for a password"),
            (":hunter@", "wrong password"),
            ("app:sesame@", "no user name"),
        ] {
            let text = refusal_of(&url(login)).await;
            assert!(text.contains(told), "{keyless:?}, {login}: {text}");
        }
    }
}

#[tokio::test]
async fn what_would_make_a_proxy_hang_up_is_refused_with_the_reason() {
    let proxy = ShardingProxy::start(Keyless::HangsUp, None);
    let url = format!("redis://{}", proxy.address());
    let locks = patient(&url).connect().await.unwrap();

    let listed = locks.locks("").next().await.unwrap_err();
    let waited = patient(&url).min_replicas(1).connect().await.unwrap_err();
    let selected = patient(format!("{url}/2")).wait(Duration::ZERO).connect().await.unwrap_err();

    for error in [listed, waited] {
        assert!(error.to_string().contains("only commands with a key"), "{error}");
    }
    assert!(selected.to_string().contains("name no database"), "{selected}");
}

/// A proxy in front of a cluster refuses the server's counter, which is in another slot.
#[tokio::test]
async fn first_token_behind_a_proxy_comes_from_the_counter_of_its_slot() {
    let server = RedisServer::with_arguments(&["--rename-command", "HELLO", ""]);
    let proxy = Proxy::start(server.address());
    proxy.answer_next(
        &call_of(ISSUE_TOKEN),
        "-CROSSSLOT Keys in request don't hash to the same slot",
    );
    let locks = patient(proxy.url()).connect().await.unwrap();

    let guard = locks.on("stock").fencing().try_acquire().await.unwrap().unwrap();

    guard.release().await.unwrap();
    assert_eq!(server.run::<Vec<String>>(&["KEYS", "distlock:{*}:fence"]).len(), 1);
}

/// As when the server restarts at that moment. Waiters would poll from then on.
#[tokio::test]
async fn server_that_hangs_up_once_is_not_taken_for_a_proxy() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.cut_at_next_request("HELLO");

    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();

    locks.on(&unique_key("once")).acquire().await.unwrap().release().await.unwrap();
    eventually("the client listens", LONG, async || {
        !server.run::<Vec<String>>(&["PUBSUB", "CHANNELS"]).is_empty()
    })
    .await;
}

/// As in a failover.
#[tokio::test]
async fn server_that_hangs_up_twice_is_taken_for_a_proxy_only_on_that_connection() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.cut_at_next_request("HELLO 3");
    proxy.cut_at_next_request("HELLO 2");

    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();

    assert!(proxy.requests().iter().any(|request| request == "HELLO 2"));
    assert_ne!(server.run::<Vec<String>>(&["PUBSUB", "CHANNELS"]), [""; 0], "it does not listen");
    let keys = ["first", "second"].map(literal);
    let _guard = locks.lock_all(keys).lease(10 * LONG).acquire().await.unwrap();
    // After a lost connection, all renewals are due together.
    proxy.cut();
    eventually("one script renews both locks, which no proxy would get", LONG, async || {
        let has_both = |it: &String| it.contains(" first ") && it.contains(" second ");
        proxy.requests().iter().any(has_both)
    })
    .await;
}

#[tokio::test]
async fn known_server_that_is_taken_for_a_proxy_still_grants_locks() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).connect().await.unwrap();
    proxy.cut_at_next_request("HELLO 3");
    proxy.cut_at_next_request("HELLO 2");

    proxy.cut();

    locks.on(&unique_key("twice")).wait(LONG / 3).acquire().await.unwrap().release().await.unwrap();
    eventually("it has hung up twice", LONG, async || {
        proxy.requests().iter().any(|request| request == "HELLO 2")
    })
    .await;
}

#[tokio::test]
async fn sentinel_that_dislikes_hello_gets_the_password_by_auth() {
    let master = RedisServer::start();
    let sentinel = sentinel_of(&master, "requirepass sesame");
    let dislikes: [fn(&Proxy); 3] = [
        |proxy| proxy.answer_all("HELLO", "-NOAUTH Authentication required."),
        |proxy| {
            let args = "with args beginning with: '3' 'AUTH' 'default' 'hunter'";
            proxy.answer_all("HELLO", &format!("-ERR unknown command 'HELLO', {args}"));
        },
        |proxy| (0..100).for_each(|_| proxy.cut_at_next_request("HELLO")),
    ];
    for dislike in dislikes {
        let proxy = Proxy::start(sentinel.address());
        dislike(&proxy);
        let url = format!("redis-sentinel://{}/orders?sentinel_password=", proxy.address());

        assert_locks_at(&format!("{url}sesame"), &master).await;

        let text = refusal_of(&format!("{url}hunter")).await;
        assert!(text.contains("rejected the password") && !text.contains("hunter"), "{text}");
    }
}

#[tokio::test]
async fn waiter_polls_in_a_cluster_that_dislikes_hello() {
    let node =
        RedisServer::with_arguments(&["--cluster-enabled", "yes", "--rename-command", "HELLO", ""]);
    serve_all_slots(&node).await;
    let url = format!("redis-cluster://{}", node.address());
    let [first, second] = [(); 2].map(|()| patient(&url).build().unwrap());
    let guard = first.on("stock").lease(LONG).acquire().await.unwrap();
    let waiter = tokio::spawn(second.on("stock").wait(LONG).acquire());
    queued_at(&node, "stock", 1).await;

    guard.release().await.unwrap();

    waiter.await.unwrap().unwrap().release().await.unwrap();
}
