//! A hold ends while a request for it has no reply, or while its connection is gone.

use std::pin::pin;

use distlock::{HeldLock, LockGuard};
use testkit::{Proxy, StoreServer, eventually, patient};

use super::outage::{Scene, on_servers};
use crate::common::{ANSWERED, LONG, LockText, literal, ms, poll_once};

// MySQL's driver does not notice that an idle connection has closed, so no doubt arises there.
on_servers!(lock_in_doubt_is_not_passed_on: redis quorum postgres etcd zookeeper);
on_servers!(token_that_arrives_after_the_release_is_refused: redis quorum postgres mysql);
on_servers!(late_acquire_is_released_after_a_renewed_hold: redis postgres);
on_servers!(late_acquire_is_released_after_a_dropped_guard: redis postgres);
on_servers!(late_acquire_is_released_after_an_awaited_release: redis postgres);

/// The store has given the lock to another process, and the old holder has only lost its connection.
async fn lock_in_doubt_is_not_passed_on(scene: Scene) {
    let addresses: Vec<_> = scene.proxies.iter().map(Proxy::address).collect();
    let builder = patient(scene.server.url_by(&addresses)).lease(6 * LONG).wait(LONG);
    let client = builder.local_handoff(10, 10 * LONG).connect().await.unwrap();
    let guard = client.on("k").acquire().await.unwrap();
    scene.proxies.iter().for_each(Proxy::refuse);
    scene.proxies.iter().for_each(Proxy::cut);
    let has_failed = async || client.stats().locks.iter().any(|it| it.failed_renewals > 0);
    eventually("a renewal has failed", LONG, has_failed).await;
    match &scene.server {
        StoreServer::Quorum(nodes) => nodes.iter().for_each(|node| node.run(&["DEL", "k"])),
        _ => assert!(scene.direct.force_unlock(literal("k")).await.unwrap().was_held()),
    }
    let _holder = scene.direct.on("k").acquire().await.unwrap();
    let mut waiter = pin!(client.on("k").wait(ms(500)).acquire());
    assert!(poll_once(waiter.as_mut()).await.is_pending());
    assert!(!guard.is_lost());

    drop(guard);

    assert!(waiter.await.is_err(), "two holders");
}

async fn token_that_arrives_after_the_release_is_refused(scene: Scene) {
    let client = scene.connected(LONG).await;
    // The server learns the script.
    client.on("warm").acquire().await.unwrap().fencing_token().await.unwrap();
    let guard = client.on("k").acquire().await.unwrap();
    let held = HeldLock::clone(&guard);
    scene.proxies.iter().for_each(Proxy::stall);
    let mut token = pin!(held.fencing_token());
    assert!(poll_once(token.as_mut()).await.is_pending());

    drop(guard);
    scene.proxies.iter().for_each(Proxy::heal);

    token.await.unwrap_err();
}

async fn late_acquire_is_released_after_a_renewed_hold(scene: Scene) {
    let end = async |guard: LockGuard| guard.extend(10 * LONG).await.unwrap();
    late_acquire_is_released_after(scene, end).await;
}

async fn late_acquire_is_released_after_a_dropped_guard(scene: Scene) {
    late_acquire_is_released_after(scene, async |guard| drop(guard)).await;
}

async fn late_acquire_is_released_after_an_awaited_release(scene: Scene) {
    late_acquire_is_released_after(scene, async |guard| guard.release().await.unwrap()).await;
}

/// Ends a hold whose first acquire is stuck in the network, lets that acquire arrive, and expects its
/// release.
async fn late_acquire_is_released_after(scene: Scene, end: impl AsyncFnOnce(LockGuard)) {
    let stuck = &scene.proxies[0];
    let front = Proxy::blind(stuck.address());
    let builder = patient(scene.server.url_by(&[front.address()])).response_timeout(ANSWERED);
    let client = builder.lease(10 * LONG).wait(LONG).connect().await.unwrap();
    client.on("warm").run(|_| async {}).await.unwrap();
    // The open connections fall silent, and new ones work.
    front.lead_to(scene.server.addresses()[0]);
    stuck.stall();
    end(client.on("k").acquire().await.unwrap()).await;
    let is_held = async || scene.direct.holder(literal("k")).await.unwrap().is_some();
    eventually("the hold is released", LONG, async || !is_held().await).await;
    // Otherwise a repeated release could remove the late lock before this test has seen it.
    front.refuse();
    front.cut();
    // This round trip also lets the server finish any release that it has already received.
    assert!(!is_held().await);

    stuck.heal();
    eventually("the acquire has arrived", LONG, is_held).await;
    front.heal();

    eventually("its lock is released", LONG / 3, async || !is_held().await).await;
}
