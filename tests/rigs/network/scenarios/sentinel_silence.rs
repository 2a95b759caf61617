//! A client with default settings no longer hears from most sentinels, or its primary from the replicas.
//!
//! Both together mean that the primary may be replaced unnoticed, so its locks must end. Either one
//! alone is an outage of other machines, which must stop no lock.

use std::time::Duration;

use crate::clock::{Moment, now, seconds, sleep_until, until};
use crate::scene::Scene;
use crate::servers::{Replicated, Sentinel, Store};
use crate::worker::{Load, Order, Worker};

/// The primary is cut off with its sentinel and a holder. The holder must get `Lost` before the other
/// side grants its lock again, although the primary would renew that lock for ever.
pub(super) fn isolated_holder_stops_before_the_failover(scene: &Scene) {
    let store = Sentinel::start(&scene.network);
    store.set_down_after(DEFAULT_DOWN_AFTER);
    let hosts = ["minority", "majority"].map(|name| scene.network.host(name));
    let [minority, majority] = hosts.each_ref().map(|host| {
        let worker = scene.probing_worker(host, &Order::new(&store.url()));
        worker.acquire(&Load::contended());
        worker
    });
    let leader = Load::lasting("leader");
    minority.acquire(&leader);

    let cut = scene.network.isolate(&[store.primary(), &hosts[0]]);
    until("a replica is promoted", || store.promoted().is_some());
    let promoted = now();
    scene.say(&format!("failed over after {:.1?}", promoted - cut.began));
    majority.acquire(&leader);
    until("the majority is served during the cut", || majority.is_served_since(promoted));
    // The minority gets ample time to run beside the majority.
    sleep_until(now() + seconds(5));

    let calls = minority.calls();
    let term = calls.iter().find(|call| call.key == leader.key && call.hold.is_some()).unwrap();
    let lasted = term.hold.unwrap().to.saturating_sub(cut.began);
    scene.say(&format!("the minority's holder ran for {lasted:.1?} of the cut"));
    let is_lost = term.failure().is_some_and(|failure| failure.is_lost);
    scene.check(is_lost, "the minority's holder did not get Lost");
    let grants = minority.grants_since(cut.began + DEFAULT_LEASE);
    scene.check(grants == 0, &format!("the minority went on granting locks: {grants}"));
    scene.heal(cut);
}

/// The client reaches no sentinel, but the primary still has its replicas.
pub(super) fn locks_go_on_without_sentinels(scene: &Scene) {
    let store = Sentinel::start(&scene.network);
    let client = scene.network.host("client");
    let worker = scene.holding_worker(&client, &Order::new(&store.url()));

    let silence =
        scene.network.drop_packets(&format!("ip saddr {} tcp dport 26379", client.address));

    check_locks_go_on(scene, &worker, silence.began);
    scene.heal(silence);
}

/// The primary reaches no replica, but the sentinels still reach the primary, and answer the client.
pub(super) fn locks_go_on_without_replicas(scene: &Scene) {
    let store = Sentinel::start(&scene.network);
    let worker = scene.holding_worker(&scene.network.host("client"), &Order::new(&store.url()));
    let primary = &store.servers[0];
    // A sentinel shares each replica's host, so only the port tells their connections apart. A replica
    // keeps a silent connection for a minute.
    let connections = store.replicas().iter().flat_map(|replica| primary.clients(&replica.host));
    let links = connections.filter(|connection| connection["flags"].contains('S'));
    let links: Vec<_> = links.map(|link| link["addr"].replace(':', " . ")).collect();

    let cuts = ["ip saddr . tcp sport", "ip daddr . tcp dport"]
        .map(|end| scene.network.drop_packets(&format!("{end} {{ {} }}", links.join(", "))));
    until("the primary misses its replicas", || primary.live_replicas() == 0);

    check_locks_go_on(scene, &worker, cuts[0].began);
    assert_eq!(primary.live_replicas(), 0, "the replicas are still cut off");
    assert!(store.promoted().is_none(), "the sentinels have kept the primary");
    for cut in cuts {
        scene.heal(cut);
    }
}

/// Lets the fault last for two more leases, and checks that no call has failed since it `began`.
fn check_locks_go_on(scene: &Scene, worker: &Worker, began: Moment) {
    sleep_until(now() + DEFAULT_LEASE * 2);
    scene.await_service();
    scene.check_no_lock_was_lost();
    if let [first, ..] = &worker.failures_since(began)[..] {
        scene.fail(&format!("a call failed: {}", first.text));
    }
}

const DEFAULT_LEASE: Duration = seconds(10);
/// Sentinel's own default for `down-after-milliseconds`.
const DEFAULT_DOWN_AFTER: Duration = seconds(30);
