//! ZooKeeper under one name with several addresses, as behind a headless service of Kubernetes.

use std::array;

use crate::clock::{seconds, sleep_until};
use crate::scene::Scene;
use crate::servers::Zookeeper;
use crate::worker::Order;

/// A follower that is cut off from the other servers claims to be in service until `syncLimit`.
/// A client that has left it must not return just because its address comes first.
pub(super) fn client_leaves_a_server_that_is_cut_off(scene: &Scene) {
    // With a session and a `syncLimit` of 10 seconds, even a client that moves has only a second to
    // spare. Both are longer here.
    let store = Zookeeper::with_sync_limit(&scene.network, 30);
    let order = Order::new("zookeeper://ensemble?session=40s");
    let servers @ [follower, others @ ..] = store.leader_last();
    // The resolver prefers addresses that share more bits with the client's. For the fourth host
    // the first three are equal in that, and keep their order.
    let client = scene.network.host("client");
    client.set_names(&servers.map(|server| ("ensemble", server.address)));
    let workers: [_; 4] = array::from_fn(|_| scene.holding_worker(&client, &order));
    assert!(!client.sockets("established", follower).is_empty(), "nobody uses the first address");

    let cut = scene.network.cut(&[follower], &others);
    // A lock is lost 24 seconds after its last renewal.
    sleep_until(cut.began + seconds(30));

    assert!(Zookeeper::mode(follower).is_some(), "the follower has noticed the cut too early");
    let stuck = workers.iter().filter(|worker| !worker.is_served_since(cut.began)).count();
    scene.check(stuck == 0, &format!("{stuck} of 4 clients have not moved to another server"));
    scene.check_no_lock_was_lost();
    scene.heal(cut);
}
