//! Which sentinels a client watches, and which it believes.
//!
//! A primary that is cut off from the other servers still answers its clients, and its own sentinel
//! still names it. Only the other sentinels can lead a client away from it.

use std::rc::Rc;
use std::thread::sleep;
use std::time::Duration;

use crate::clock::{found, holds_within, now, seconds, sleep_until, until};
use crate::hosts::{Fault, Host, address_set};
use crate::scene::Scene;
use crate::servers::{Redis, Replicated, Sentinel, Store};
use crate::worker::{Load, Order};

/// A client stops watching the sentinels while it has no connection to the primary. When it
/// reconnects, it must resume with all of them, whichever of its polls was still pending.
pub(super) fn all_sentinels_are_watched_after_short_cuts(scene: &Scene) {
    let store = Sentinel::start(&scene.network);
    let clients = scene.network.hosts::<8>("client");
    for client in &clients {
        scene.holding_worker(client, &Order::new(&store.url()));
    }

    for _ in 0..4 {
        let cuts =
            clients.each_ref().map(|client| scene.network.cut(&[client], &[store.primary()]));
        let mut lengths = Vec::new();
        // Different lengths, so that the cuts end in different phases of a poll.
        for (millis, cut) in (3000..).step_by(330).zip(cuts) {
            sleep_until(cut.began + Duration::from_millis(millis));
            lengths.push(cut.heal().length);
        }
        scene.say(&format!("healed after {lengths:.1?}"));
        scene.await_service();
        check_all_sentinels_are_watched(scene, &store, &clients);
    }
}

/// While its sentinel is silent, the primary briefly refuses its clients, as in a restart. A client
/// that afterwards watched only that sentinel would miss the next failover.
pub(super) fn failover_after_an_outage_is_followed(scene: &Scene) {
    let store = Sentinel::start(&scene.network);
    let clients = scene.network.hosts::<3>("client");
    // So that one attempt to reach the silent sentinel outlasts the whole outage.
    let patient = order(&store).set("connect_timeout", "15s");
    let holders = clients.each_ref().map(|client| scene.holding_worker(client, &patient));
    let (from, to) = (address_set(&clients.each_ref().map(Rc::as_ref)), store.primary().address);

    let silence =
        scene.network.drop_packets(&format!("ip saddr {from} ip daddr {to} tcp dport 26379"));
    sleep(seconds(5));
    let refusal = store.primary().refuse(&format!("ip saddr {from} tcp dport 6379"));
    for client in &clients {
        store.servers[0].disconnect(client);
    }
    sleep(seconds(4));
    scene.heal(refusal);
    scene.await_service();
    scene.heal(silence);
    check_all_sentinels_are_watched(scene, &store, &clients);

    let (cut, _) = replace_primary(scene, &store);
    // After a lease, the new primary has only the locks of holders that have followed.
    sleep(LEASE);
    let waiter = scene.worker(&scene.network.host("waiter"), &order(&store));
    for holder in &holders {
        waiter.start(&Load::lasting(&holder.name));
    }
    until("the waiter has asked for each lock", || waiter.calls().len() >= holders.len());
    scene.await_service();
    scene.heal(cut);
}

/// A client has followed a failover, and then reaches only the former primary and its sentinel.
///
/// The former primary keeps a replica. Otherwise a client that went back would refuse its grants for
/// the lack of one, which would hide the mistake.
pub(super) fn stale_sentinel_leads_nobody_back(scene: &Scene) {
    let store = Sentinel::start(&scene.network);
    let follower = store.add_replica(&scene.network);
    let hosts = ["stranded", "other"].map(|name| scene.network.host(name));
    let [stranded, other] = hosts.each_ref().map(|host| scene.probing_worker(host, &order(&store)));
    let follower_cut = scene.network.cut(&[&follower.host], &replica_hosts(&store));
    let (first_cut, promoted) = replace_primary(scene, &store);
    for host in &hosts {
        await_move(scene, host, promoted);
    }
    let leader = Load::lasting("leader");
    stranded.acquire(&leader);

    let second_cut = scene.network.cut(&[&hosts[0]], &replica_hosts(&store));
    other.acquire(&leader);
    sleep_until(second_cut.began + LEASE + seconds(10));

    assert_eq!(store.named_by(0), store.primary().address.to_string(), "the sentinel is stale");
    assert_eq!(store.servers[0].live_replicas(), 1, "the former primary has a replica");
    let grants = stranded.grants_since(second_cut.began);
    scene.check(grants == 0, &format!("the former primary granted locks: {grants}"));
    scene.heal(second_cut);
    scene.heal(first_cut);
    scene.heal(follower_cut);
}

/// Recreated sentinels count their epochs from zero, so they look stale. Refusing one that names
/// the client's own primary would stop a healthy service.
pub(super) fn one_recreated_sentinel_confirms_the_primary(scene: &Scene) {
    let (mut store, client, promoted) = after_a_failover(scene);

    store.recreate_sentinels(1, &promoted);
    let primary = store.servers.iter().find(|it| Rc::ptr_eq(&it.host, &promoted)).unwrap();
    primary.disconnect(&client);

    await_move(scene, &client, primary);
}

/// If the servers were recreated too, the primary may be one that the client saw being replaced.
pub(super) fn recreated_majority_names_another_primary(scene: &Scene) {
    let (mut store, client, _) = after_a_failover(scene);

    store.recreate_sentinels(2, &Rc::clone(&store.servers[0].host));

    await_move(scene, &client, &store.servers[0]);
}

/// Returns the store, the host of a client that has followed its failover, and the new primary.
fn after_a_failover(scene: &Scene) -> (Sentinel, Rc<Host>, Rc<Host>) {
    let store = Sentinel::start(&scene.network);
    let client = scene.network.host("client");
    scene.probing_worker(&client, &order(&store));
    let (cut, promoted) = replace_primary(scene, &store);
    await_move(scene, &client, promoted);
    scene.heal(cut);
    let promoted = Rc::clone(&promoted.host);
    (store, client, promoted)
}

fn order(store: &Sentinel) -> Order {
    Order::new(&store.url()).set("lease", format!("{LEASE:?}"))
}

/// Cuts the primary's host off from the other servers, but from no client, and awaits the failover.
fn replace_primary<'a>(scene: &Scene, store: &'a Sentinel) -> (Fault, &'a Redis) {
    let cut = scene.network.cut(&[store.primary()], &replica_hosts(store));
    let promoted = found("a replica is promoted", || store.promoted());
    scene.say(&format!("failed over after {:.1?}", now() - cut.began));
    (cut, promoted)
}

fn replica_hosts(store: &Sentinel) -> Vec<&Host> {
    store.replicas().iter().map(|replica| &*replica.host).collect()
}

fn await_move(scene: &Scene, client: &Host, primary: &Redis) {
    until("the client moves to the new primary", || !primary.clients(client).is_empty());
    scene.await_service();
}

fn check_all_sentinels_are_watched(scene: &Scene, store: &Sentinel, clients: &[Rc<Host>]) {
    // A connection that only looked for the primary is young, and one that was abandoned is idle.
    let watches = |client: &Host, sentinel: &Redis| {
        sentinel.clients(client).iter().any(|connection| {
            let [age, idle] =
                ["age", "idle"].map(|field| connection[field].parse::<u64>().unwrap());
            age > 3 && idle < 3
        })
    };
    let mut missing: Vec<_> = clients.iter().collect();
    let all_watch = holds_within(seconds(30), || {
        missing.retain(|client| !store.sentinels.iter().all(|sentinel| watches(client, sentinel)));
        missing.is_empty()
    });
    let failure = format!("{} of {} clients ignore a sentinel", missing.len(), clients.len());
    scene.check(all_watch, &failure);
}

/// What the manual advises for sentinels that detect a failure after 5 seconds.
const LEASE: Duration = seconds(20);
