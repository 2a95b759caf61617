//! What becomes of a connection to Redis that falls silent.
//!
//! The kernel keeps resending what a closed socket has not delivered, at doubling intervals. That
//! is harmful for an acquire, but needed for a release and for the FIN. So the first scenario
//! fails if a silent socket is never reset, and the next two fail if it is reset during the cut.

use std::array;
use std::time::Duration;

use crate::clock::{found, holds_within, now, seconds, sleep_until, until};
use crate::hosts::Healed;
use crate::scene::Scene;
use crate::servers::{Redis, Store};
use crate::worker::{Load, Order};

/// An acquire that is resent long after its call has failed would block its key for a lease.
pub(super) fn closed_sockets_block_no_key<S: Store>(scene: &Scene) {
    let store = S::start(&scene.network);
    let client = scene.network.host("client");
    let order = Order::new(&store.url());
    let workers: [_; 4] = array::from_fn(|_| scene.probing_worker(&client, &order));
    let has_undelivered_request = || {
        let closed = client.sockets("fin-wait-1", store.primary());
        closed.iter().any(|socket| socket.unacknowledged > 1)
    };

    // The kernel resends after about 27 and 54 seconds, so service returns long before the acquire.
    let cut = scene.network.isolate(&[&client]);
    until("a closed socket has a request to resend", has_undelivered_request);
    sleep_until(cut.began + seconds(32));
    scene.heal(cut);
    scene.await_service();
    let recovered = now();
    until("the closed sockets have delivered or were reset", || !has_undelivered_request());
    scene.await_service();

    let failures = workers.map(|worker| worker.failures_since(recovered));
    let blocked = failures.iter().filter(|all| all.iter().any(|failure| failure.is_busy)).count();
    scene.check(blocked == 0, &format!("{blocked} of 4 keys were blocked after service returned"));
}

/// A reset is sent only once. If the cut swallows it, the server keeps the dead connection for
/// minutes, and a server near its limit has no room for the new one.
pub(super) fn cut_leaves_no_dead_connections(scene: &Scene) {
    let redis = Redis::start(&scene.network);
    // 15 for the workers, and one for the check.
    redis.ask::<()>("CONFIG SET maxclients 16");
    let client = scene.network.host("client");
    let order = Order::new(&redis.url());
    let workers: [_; 4] = array::from_fn(|_| scene.holding_worker(&client, &order));
    until("12 connections are in use", || redis.clients(&client).len() == 12);
    let dead_connections = || {
        let (mut known, open) =
            (redis.clients(&client), client.sockets("established", &redis.host));
        known.retain(|known| !open.iter().any(|socket| socket.address == known["addr"]));
        known.len()
    };

    let cut = scene.network.isolate(&[&client]);
    sleep_until(cut.began + seconds(5));
    until("the workers give up most connections", || dead_connections() >= 8);
    let healed = scene.heal(cut);

    let served = || workers.iter().filter(|worker| worker.is_served_since(healed.at)).count();
    if !holds_within(resent_within(&healed), || dead_connections() == 0 && served() == 4) {
        let (dead, served) = (dead_connections(), served());
        scene.fail(&format!(
            "Redis keeps {dead} dead connections, and serves {served} of 4 workers"
        ));
    }
}

/// A job ends during a cut. Only the kernel is left to deliver its release.
pub(super) fn release_of_an_exited_job_arrives(scene: &Scene) {
    let redis = Redis::start(&scene.network);
    let hosts = ["job", "successor"].map(|name| scene.network.host(name));
    // With this lease, only a release can free the lock in time.
    let order = Order::new(&redis.url()).set("lease", "600s");
    let (job, successor) =
        (scene.worker(&hosts[0], &order), scene.probing_worker(&hosts[1], &order));
    let lock = Load::lasting("job");
    job.acquire(&lock);
    successor.start(&lock);

    let cut = scene.network.isolate(&[&hosts[0]]);
    job.stop();
    sleep_until(cut.began + seconds(5));
    assert!(!successor.was_granted(&lock), "the lock was released through the cut");
    let healed = scene.heal(cut);

    let is_released = holds_within(resent_within(&healed), || successor.was_granted(&lock));
    scene.check(is_released, "the job's release never arrived");
}

/// Linux repeats a keepalive after 75 seconds by default, so it would take over ten minutes to give
/// up a dead connection.
pub(super) fn unanswered_keepalive_is_repeated_soon(scene: &Scene) {
    let redis = Redis::start(&scene.network);
    let client = scene.network.host("client");
    let worker = scene.worker(&client, &Order::new(&redis.url()));

    // Only packets without data, since an unanswered heartbeat would close the connection first.
    let matching = format!("ip saddr {} tcp flags == ack ip length <= 52", client.address);
    let loss = scene.network.drop_packets(&matching);
    let timer = found("a keepalive goes unanswered", || {
        let mut timers = client.sockets("established", &redis.host).into_iter().map(|it| it.timer);
        timers.find(|timer| timer.contains("keepalive") && timer.ends_with(",1)"))
    });
    scene.heal(loss);

    scene.say(&timer);
    scene.check(!timer.contains("min"), &format!("the next keepalive is a minute away: {timer}"));
    worker.start(&Load::probe("afterwards"));
}

/// The kernel doubles its pauses, so it resends within the cut's length. The rest is for a lease
/// that must end, and for a busy machine.
fn resent_within(cut: &Healed) -> Duration {
    cut.length + seconds(30)
}
