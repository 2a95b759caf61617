//! Proxies that speak RESP3, and have their own rules for the keys of a script.

use futures_util::future::join_all;
use testkit::{Imitation, Keyless, RedisServer, ShardingProxy, patient};
use tokio::time::sleep;

use super::serve_all_slots;
use crate::common::{LONG, LockText, PAST_ONE_LEASE, RENEWED};

/// As Envoy with routes by prefix: all keys under `distlock:` lead to one server.
#[tokio::test]
async fn proxy_with_a_name_of_its_own_gets_one_lock_in_each_script() {
    let proxy = ShardingProxy::by_prefix(Keyless::PassesOn, "cart:");
    let greeting = [("server", "envoy-redis-proxy"), ("version", "6.0.0"), ("role", "master")];
    let envoy = Imitation::of_greeting(proxy.address(), &greeting);
    assert_each_lock_reaches_its_server(&envoy.url(), &proxy).await;
}

/// The probe for several servers needs `EVAL`, so it finds nothing here.
#[tokio::test]
async fn proxy_without_eval_gets_one_lock_in_each_script() {
    let proxy = ShardingProxy::start(Keyless::PassesOn, None);
    let hardened = Imitation::of_requests(proxy.address(), |words| {
        if words[0] == "EVAL" {
            words[0] = "DISABLED".to_owned();
        }
        None
    });
    assert_each_lock_reaches_its_server(&hardened.url(), &proxy).await;
}

/// Takes many locks concurrently at `url`, which leads to `proxy`.
async fn assert_each_lock_reaches_its_server(url: &str, proxy: &ShardingProxy) {
    let [readers, writer] = [(); 2].map(|()| patient(url).wait(LONG).lease(LONG).build().unwrap());
    let keys: Vec<_> = (0..24).map(|it| format!("{}:{it}", ["stock", "cart"][it % 2])).collect();
    let left = || keys.iter().filter(|key| proxy.server_of(key).run(&["EXISTS", key])).count();

    let shared = join_all(keys.iter().map(|key| readers.on(key).shared().acquire())).await;
    for key in &keys {
        assert!(writer.on(key).try_acquire().await.unwrap().is_none(), "{key} admits a writer");
    }
    let released = join_all(shared.into_iter().map(|guard| guard.unwrap().release())).await;
    assert!(released.iter().all(Result::is_ok) && left() == 0, "{released:?}");

    let exclusive = join_all(keys.iter().map(|key| writer.on(key).acquire())).await;
    let released = join_all(exclusive.into_iter().map(|guard| guard.unwrap().release())).await;
    assert!(released.iter().all(Result::is_ok) && left() == 0, "{released:?}");
}

/// Takes several locks through a proxy that says `words` in place of `CROSSSLOT`.
async fn locks_hold_despite(words: &'static str, has_tokens: bool) {
    let node = RedisServer::with_arguments(&["--cluster-enabled", "yes"]);
    serve_all_slots(&node).await;
    let proxy = Imitation::of_replies(node.address(), move |frame| {
        if frame.starts_with("-CROSSSLOT") { format!("-ERR {words}\r\n") } else { frame }
    });
    let locks = patient(proxy.url()).lease(RENEWED).connect().await.unwrap();
    let keys: Vec<_> = (0..8).map(|number| format!("stock:{number}")).collect();
    let calls = keys.iter().map(|key| locks.on(key));
    let calls = calls.map(|call| if has_tokens { call.fencing() } else { call }.acquire());
    let guards: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();

    sleep(PAST_ONE_LEASE).await;

    for released in join_all(guards.into_iter().map(|guard| guard.release())).await {
        released.unwrap();
    }
    assert_eq!(node.run::<Vec<String>>(&["KEYS", "stock:*"]), [""; 0]);
}

/// Alibaba's proxy has had both forms.
#[tokio::test]
async fn slot_error_without_its_code_is_understood() {
    tokio::join!(
        locks_hold_despite("eval/evalsha command keys must be in same slot", true),
        locks_hold_despite("eval/evalsha command keys must in same slot", true),
    );
}

#[tokio::test]
async fn proxy_that_refuses_a_second_key_gets_one_lock_in_each_script() {
    locks_hold_despite("these keys do not go together", false).await;
}
