//! An acquire whose caller has left is undone, although its lease of an hour would keep the key.

use std::time::Duration;

use distlock::LockClient;
use testkit::{Proxy, eventually};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::access::renewal_connection::{Scene, runtime};
use crate::common::{LONG, LockText, literal, ms, poll_once};

macro_rules! on_each_store {
    ($($store:ident),*) => {$(
        mod $store {
            testkit::on_store! { $store:
                #[test]
                fn abandoned_acquire_is_undone() {
                    let scene = super::Scene::start(stringify!($store));
                    super::is_undone_on_a_blocked_runtime(&scene);
                    super::is_undone_after_its_runtime_has_ended(&scene);
                    super::is_undone_on_a_server_that_takes_no_more_connections(&scene);
                }
            }
        }
    )*};
}

on_each_store!(redis, quorum, postgres, mysql, etcd, zookeeper);

/// Meanwhile, the same `LockClient` keeps getting replies on another runtime.
fn is_undone_on_a_blocked_runtime(scene: &Scene) {
    let (busy, blocked) = (Runtime::new().unwrap(), runtime());
    let locks = busy.block_on(scene.builder().wait(LONG).connect()).unwrap();
    let mut callers = JoinSet::new();
    for number in 0..20 {
        let locks = locks.clone();
        let caller = async move {
            sleep(ms(17 * number)).await;
            loop {
                locks.on(&format!("busy:{number}")).run(async |_| ()).await.unwrap();
                sleep(ms(50)).await;
            }
        };
        callers.spawn_on(caller, busy.handle());
    }

    blocked.block_on(abandon(scene, &locks, "blocked"));

    expect_free(scene, "blocked");
    assert!(callers.try_join_next().is_none(), "a call on the other runtime has failed");
}

fn is_undone_after_its_runtime_has_ended(scene: &Scene) {
    let locks = scene.builder().build().unwrap();

    runtime().block_on(abandon(scene, &locks, "ended"));

    expect_free(scene, "ended");
}

/// The background thread gets no connection.
fn is_undone_on_a_server_that_takes_no_more_connections(scene: &Scene) {
    let (runtime, locks) = (Runtime::new().unwrap(), scene.builder().build().unwrap());
    runtime.block_on(locks.holder(literal("full"))).unwrap();
    scene.proxies.iter().for_each(Proxy::refuse);

    runtime.block_on(abandon(scene, &locks, "full"));

    expect_free(scene, "full");
}

/// Drops a call whose acquire has taken `key`, before the call has seen the reply.
async fn abandon(scene: &Scene, locks: &LockClient, key: &str) {
    let observer = scene.direct().wait(LONG).connect().await.unwrap();
    scene.proxies.iter().for_each(|proxy| proxy.delay_replies(Duration::ZERO));
    locks.holder(literal(key)).await.unwrap();
    scene.proxies.iter().for_each(|proxy| proxy.delay_replies(ms(300)));
    loop {
        let mut call = Box::pin(locks.on(key).lease(HOUR).wait(LONG).acquire());
        // On a busy machine, the call may get its reply before the observer does. Then try again.
        while poll_once(call.as_mut()).await.map(Result::unwrap).is_pending() {
            sleep(ms(20)).await;
            if observer.holder(literal(key)).await.unwrap().is_some() {
                return;
            }
        }
        let is_free = async || observer.holder(literal(key)).await.unwrap().is_none();
        eventually("the guard is released", LONG, is_free).await;
    }
}

fn expect_free(scene: &Scene, key: &str) {
    runtime().block_on(async {
        let observer = scene.direct().build().unwrap();
        let is_free = async || observer.holder(literal(key)).await.unwrap().is_none();
        eventually(&format!("the key {key} is free"), LONG / 3, is_free).await;
    });
}

const HOUR: Duration = Duration::from_hours(1);
