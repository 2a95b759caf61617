//! What a waiter of the holder's process must not inherit.
//!
//! One is a longer lease that is still being asked for. No renewal would shorten it, so the lock would
//! stay for that long if the waiter died. The other is a lock that the store has failed to confirm.

use distlock::{HeldLock, LockClient, LockGuard};
use testkit::{eventually, scripts};
use tokio::runtime::Builder;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Instant;

use super::Scene;
use crate::common::{LONG, LockText, SOON, ms, poll_once, queued_at};

async fn holding(scene: &Scene) -> (LockClient, LockGuard) {
    let client = scene.warm(scene.patient().lease(LONG).local_handoff(10, 10 * LONG)).await;
    let guard = client.on(&scene.key).acquire().await.unwrap();
    (client, guard)
}

/// Drops `guard` while another call of `client` waits, and returns that call.
async fn hand_over(client: &LockClient, guard: LockGuard) -> JoinHandle<LockGuard> {
    let mut heir = Box::pin(client.on(guard.key()).wait(LONG).acquire());
    assert!(poll_once(heir.as_mut()).await.is_pending());
    drop(guard);
    tokio::spawn(async { heir.await.unwrap() })
}

async fn has_own_lease(scene: &Scene) -> bool {
    scene.key_ends_by().await < Instant::now() + 2 * LONG
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extend_that_was_dropped() {
    let scene = Scene::new();
    let (client, guard) = holding(&scene).await;
    let reply = scene.proxy.hold_next_reply("EVALSHA");
    tokio::select! {
        outcome = guard.extend(10 * LONG) => panic!("answered: {outcome:?}"),
        () = reply.reached() => reply.open(),
    }

    let _heir = hand_over(&client, guard).await.await.unwrap();

    assert!(has_own_lease(&scene).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extend_that_is_still_connecting() {
    let scene = Scene::new();
    let (client, guard) = holding(&scene).await;
    // The driver connects for this waiter, so that its greeting does not take the gate.
    let _busy = scene.direct().on("busy").acquire().await.unwrap();
    let _waiter = tokio::spawn(client.on("busy").wait(LONG).acquire());
    queued_at(&scene.server, "busy", 1).await;
    let (held, greeting) = (HeldLock::clone(&guard), scene.proxy.hold_next_reply("HELLO"));
    // Each runtime has a connection of its own.
    let extending = spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(held.extend(10 * LONG))
    });
    greeting.reached().await;

    let _heir = hand_over(&client, guard).await.await.unwrap();

    greeting.open();
    extending.await.unwrap().unwrap_err();
    assert!(has_own_lease(&scene).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn min_hold_of_a_nested_call_that_was_given_up() {
    let scene = Scene::new();
    let (client, guard) = holding(&scene).await;
    let reply = scene.proxy.hold_next_reply("EVALSHA");
    let nested = client.on(&scene.key).min_hold(10 * LONG).run(async |held| {
        eventually("the driver has renewed for it", SOON, async || !has_own_lease(&scene).await)
            .await;
        held.give_up_min_hold();
    });
    guard.scope(nested).await.unwrap().unwrap();

    let heir = hand_over(&client, guard).await;

    reply.open();
    let _heir = heir.await.unwrap();
    assert!(has_own_lease(&scene).await);
}

/// No connection closes here, so the failed renewal is the only sign of trouble.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_whose_last_renewal_failed() {
    let scene = Scene::new();
    let (client, guard) = holding(&scene).await;
    scene.proxy.answer_all(&scripts::call_of(scripts::RENEW), "-BUSY script");
    // An inherited lock is renewed soon, while most of its lease is left.
    let guard = hand_over(&client, guard).await.await.unwrap();
    let has_failed = async || client.stats().locks.iter().any(|it| it.failed_renewals > 0);
    eventually("a renewal has failed", LONG, has_failed).await;
    scene.server.run::<()>(&["DEL", &scene.key]);
    let _holder = scene.direct().on(&scene.key).acquire().await.unwrap();
    let mut waiter = Box::pin(client.on(&scene.key).wait(ms(500)).acquire());
    assert!(poll_once(waiter.as_mut()).await.is_pending());
    assert!(!guard.is_lost());

    drop(guard);

    assert!(waiter.await.is_err(), "two holders");
}
