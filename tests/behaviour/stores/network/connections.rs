//! Connections close, or fall silent without closing.

use std::pin::pin;

use testkit::{acquire_command, eventually};
use tokio::runtime::Builder;
use tokio::time::Instant;

use super::Scene;
use crate::common::{ANSWERED, Inside, LONG, LockText, SLACK, literal, ms, poll_once, queued_at};

/// A firewall has forgotten the connections; new ones work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_connection_is_replaced_however_short_the_calls_are() {
    let scene = Scene::new();
    let client = scene.builder().response_timeout(ms(2_000)).build().unwrap();
    client.on(&scene.key).acquire().await.unwrap().release().await.unwrap();
    scene.proxy.blackhole();
    scene.proxy.heal();

    // Each call gives up long before the response timeout. The connection must still be replaced.
    eventually("a call gets through again", LONG / 2, async || {
        client.on(&scene.key).wait(ms(400)).acquire().await.is_ok()
    })
    .await;

    scene.freed().await;
}

/// Like the previous test, but the callers cancel their calls themselves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_connection_is_replaced_however_early_the_callers_leave() {
    let scene = Scene::new();
    let client = scene.builder().response_timeout(ms(2_000)).build().unwrap();
    client.on(&scene.key).acquire().await.unwrap().release().await.unwrap();
    scene.proxy.blackhole();
    scene.proxy.heal();

    eventually("a look gets through again", LONG / 2, async || {
        let look = client.holder(literal(&scene.key));
        tokio::time::timeout(ms(400), look).await.is_ok_and(|seen| seen.is_ok())
    })
    .await;
}

/// A periodic job meets this: its runtime was not being polled when the server closed the idle
/// connection.
#[test]
fn try_lock_is_not_spent_on_a_connection_that_ended_while_idle() {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let scene = Scene::new();
    let client = scene.patient().build().unwrap();

    for round in 0..10 {
        let tried = runtime.block_on(async {
            let guard = client.on(&scene.key).try_acquire().await?;
            guard.expect("nobody else wants it").release().await
        });
        assert!(tried.is_ok(), "round {round}: {tried:?}");
        scene.proxy.cut();
    }
}

/// Connections end again and again while several clients contend.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contention_goes_on_while_connections_are_killed() {
    let scene = Scene::new();
    let inside = Inside::default();
    let mut tasks = Vec::new();
    for _ in 0..4 {
        // No lease or wait ends in time to hide a call that hangs.
        // The connect timeout must end in time, though. If a connection ends during its handshake, the
        // `redis` crate may return neither a reply nor an error.
        let builder = scene.patient().connect_timeout(ANSWERED);
        let client = builder.lease(LONG).wait(10 * LONG).build().unwrap();
        for _ in 0..2 {
            let (client, key, inside) = (client.clone(), scene.key.clone(), inside.clone());
            tasks.push(tokio::spawn(async move {
                for _ in 0..10 {
                    let call = client.on(&key).run(|_| async {
                        let _visit = inside.enter();
                        tokio::time::sleep(ms(3)).await;
                    });
                    call.await.unwrap();
                }
            }));
        }
    }
    let nemesis = async {
        let mut seen = 0;
        for round in 0..=u32::MAX {
            tokio::time::sleep(ms(60)).await;
            // Wait for progress between cuts: a busy machine may need more than 60 ms to connect.
            eventually("another call gets the lock", LONG / 2, async || inside.total() > seen)
                .await;
            seen = inside.total();
            if round % 2 == 0 { scene.proxy.cut() } else { scene.proxy.reset() }
        }
    };
    let all = async {
        for task in tasks {
            task.await.unwrap();
        }
    };
    tokio::select! {
        () = all => {}
        () = nemesis => {}
    }

    assert_eq!((inside.total(), inside.most()), (80, 1));
    scene.freed().await;
}

/// The reply to the acquire was lost, and nothing else comes over its connection.
#[tokio::test]
async fn silent_connection_is_not_used_for_the_release() {
    let scene = Scene::new();
    let response_timeout = SLACK;
    let builder = scene.builder().response_timeout(response_timeout).wait(LONG);
    let client = builder.connect().await.unwrap();
    scene.proxy.drop_next_reply(acquire_command());
    let start = Instant::now();

    client.on(&scene.key).acquire().await.unwrap().release().await.unwrap();

    // One time-out for the reply that was lost; the release would add another one.
    assert!(start.elapsed() < 2 * response_timeout, "{:?}", start.elapsed());
}

#[tokio::test]
async fn waiter_whose_request_for_a_token_is_cut_tries_again() {
    let scene = Scene::new();
    let client = scene.patient().wait(LONG).claim_lease(ms(10_000)).connect().await.unwrap();
    let held = client.on(&scene.key).lease(LONG).acquire().await.unwrap();
    let mut waiter = pin!(client.on(&scene.key).lease(LONG).fencing().acquire());
    assert!(poll_once(waiter.as_mut()).await.is_pending());
    queued_at(&scene.server, &scene.key, 1).await;
    held.release().await.unwrap();
    // The driver has confirmed the grant, so the next script is the one for the token.
    eventually("it is the waiter's turn", LONG, async || {
        scene.server.run::<i64>(&["TTL", &scene.key]) > 30
    })
    .await;
    scene.proxy.cut_at_next_request("EVALSHA");

    waiter.await.unwrap().fencing_token().await.unwrap();
}
