//! The network splits, with servers and a client on each side.

use crate::clock::{now, seconds, sleep_until, until};
use crate::hosts::Host;
use crate::scene::{Scene, UNPROTECTED};
use crate::servers::{Cluster, Replicated, Sentinel, Store};
use crate::worker::{Load, Order};

/// A primary that is cut off with a replica looks healthy to its clients. Without that replica, they
/// would [stop by themselves](super::sentinel_silence::isolated_holder_stops_before_the_failover).
pub(super) fn min_replicas_prevents_two_holders_under_sentinel(scene: &Scene) {
    let store = Sentinel::start(&scene.network);
    let replica = store.add_replica(&scene.network);
    only_replicas_prevent_two_holders(scene, &store, &[&replica.host]);
}

pub(super) fn min_replicas_prevents_two_holders_in_a_cluster(scene: &Scene) {
    only_replicas_prevent_two_holders(scene, &Cluster::start(&scene.network), &[]);
}

/// A holder is cut off with one of three servers, the leader if there is one. The holder must stop
/// before the majority grants its lock again.
pub(super) fn minority_grants_nothing<S: Store>(scene: &Scene) {
    let store = S::start(&scene.network);
    let hosts = ["minority", "majority"].map(|name| scene.network.host(name));
    let [minority, majority] = hosts.each_ref().map(|host| {
        let worker = scene.probing_worker(host, &Order::new(&store.url()));
        worker.acquire(&Load::contended());
        worker
    });
    let leader = Load::lasting("leader");
    minority.acquire(&leader);

    let cut = scene.network.isolate(&[store.primary(), &hosts[0]]);
    majority.acquire(&leader);
    until("the majority is served during the cut", || majority.is_served_since(cut.began));
    until("the minority's holder gets Lost", || minority.lost_locks() > 0);
    minority.await_next_call();

    let grants = minority.grants_since(cut.began);
    scene.check(grants == 0, &format!("the minority granted locks: {grants}"));
    scene.heal(cut);
}

/// A primary that is cut off goes on granting locks, of which its successor knows nothing.
///
/// Two pairs of workers meet the same fault. The pair without `min_replicas` must show two holders,
/// which also proves that this check can see them. The pair that awaits all replicas must show none.
/// `followers` are the hosts of further replicas, which are cut off together with the primary.
fn only_replicas_prevent_two_holders(scene: &Scene, store: &impl Replicated, followers: &[&Host]) {
    let replicas = store.replicas().len() + followers.len();
    let hosts = ["minority", "majority"].map(|name| scene.network.host(name));
    let order = Order::new(&store.url()).set("lease", "30s");
    let orders = [
        order.clone().set("namespace", UNPROTECTED),
        order.set("namespace", "protected").set("min_replicas", replicas),
    ];
    let pairs = orders.map(|order| hosts.each_ref().map(|host| scene.probing_worker(host, &order)));
    for worker in pairs.as_flattened() {
        worker.acquire(&Load::contended());
    }

    let cut = scene.network.isolate(&[&[store.primary(), &hosts[0]], followers].concat());
    for worker in pairs.as_flattened() {
        worker.start(&Load::lasting("leader"));
    }
    until("a replica is promoted", || store.promoted().is_some());
    until("a key has two holders without min_replicas", || {
        scene.violations(UNPROTECTED).overlaps > 0
    });
    // The protected pair gets ample time to make the same mistake.
    sleep_until(now() + seconds(10));

    let [_, [protected_minority, _]] = &pairs;
    let grants = protected_minority.grants_since(cut.began);
    scene.check(grants == 0, &format!("locks were granted without the replicas: {grants}"));
    scene.say(&format!("as expected without min_replicas, {}", scene.violations(UNPROTECTED)));
    scene.heal(cut);
}
