//! A node of a Redis Cluster that works only in part.

use crate::clock::{found, now, seconds, sleep_until, until};
use crate::scene::Scene;
use crate::servers::{Cluster, Replicated, Store};
use crate::worker::{Load, Order};

/// A primary is cut off from the other nodes, so it never learns of its successor. A client with
/// keys on that shard alone has no other connection, and must ask another node all the same.
pub(super) fn client_of_one_shard_finds_the_new_primary(scene: &Scene) {
    let store = Cluster::start(&scene.network);
    // Long enough for an election that has to be repeated.
    let lease = seconds(50);
    let url = format!("redis-cluster://{}", store.primary().address);
    let order = Order::new(&url).set("lease", format!("{lease:?}"));
    // Several, since one slow reply makes a client connect to a second node, which hides the fault.
    let workers =
        scene.network.hosts::<4>("client").map(|host| scene.holding_worker(&host, &order));
    let [first, second, third] = &store.primaries;
    first.await_replicas(1);

    let cut = scene.network.cut(&[&first.host], &[&second.host, &third.host, &store.replica.host]);
    until("the replica is promoted", || store.promoted().is_some());
    let promoted = now();
    scene.say(&format!("failed over after {:.1?}", promoted - cut.began));
    // By then, the last lease that the former primary has renewed is over.
    sleep_until(promoted + lease);

    let stuck = workers.iter().filter(|worker| !worker.is_served_since(promoted)).count();
    scene.check(stuck == 0, &format!("{stuck} of 4 clients have not found the new primary"));
    scene.check_no_lock_was_lost();
    scene.heal(cut);
}

/// A node keeps its connections but answers no new ones, and its subscribers are closed. A waiter
/// waits for each attempt to subscribe, so frequent attempts would delay most calls.
pub(super) fn waiters_poll_while_subscribing_hangs(scene: &Scene) {
    let store = Cluster::start(&scene.network);
    let node = &store.primaries[0];
    let [client, other] = ["client", "other"].map(|name| scene.network.host(name));
    // The connections for requests could not be replaced, so no slow reply may end them.
    let url = format!("redis-cluster://{}", store.primaries[1].host.address);
    let order = Order::new(&url).set("response_timeout", "5s").set("lease", "60s");
    let load = Load { work: Some(0.2), ..Load::contended() };
    let waiters = [scene.worker(&client, &order), scene.worker(&client, &order)];
    for waiter in &waiters {
        waiter.acquire(&load);
    }
    scene.worker(&other, &order).acquire(&Load { work: Some(0.1), pause: 0.5, ..load });
    let subscribers = found("both waiters subscribe", || {
        let mut connections = node.clients(&client);
        connections.retain(|connection| connection["ssub"] != "0");
        (connections.len() >= 2).then_some(connections)
    });

    let (from, to) = (client.address, node.host.address);
    let silence =
        scene.network.drop_packets(&format!("ip saddr {from} ip daddr {to} tcp flags syn"));
    for subscriber in &subscribers {
        node.close(subscriber);
    }
    sleep_until(silence.began + seconds(30));

    let calls = waiters.map(|waiter| waiter.calls_since(silence.began)).concat();
    let waits = calls.iter().map(|call| call.hold.map(|hold| hold.from - call.began));
    let slow = waits.filter(|wait| wait.is_none_or(|wait| wait > seconds(1))).count();
    scene.say(&format!("{slow} of {} calls waited for over a second", calls.len()));
    scene.check(4 * slow < calls.len(), "a quarter of the calls waited as long as a dial takes");
    scene.heal(silence);
}
