//! A network that works, but badly.

use crate::clock::{seconds, sleep_until};
use crate::scene::Scene;
use crate::servers::Store;
use crate::worker::{Load, Order};

/// With default settings, holders keep their locks while 5% of all packets are lost.
pub(super) fn no_lock_is_lost<S: Store>(scene: &Scene) {
    let store = S::start(&scene.network);
    let workers = scene.network.hosts::<3>("client").map(|host| {
        let worker = scene.holding_worker(&host, &Order::new(&store.url()));
        worker.acquire(&Load::contended());
        worker
    });

    let loss = scene.network.drop_packets("numgen random mod 100 < 5");
    sleep_until(loss.began + seconds(40));

    for worker in workers {
        let is_served = worker.is_served_since(loss.began + seconds(10));
        scene.check(is_served, &format!("{} was not served during the loss", worker.name));
    }
    scene.heal(loss);
    scene.await_service();
    scene.check_no_lock_was_lost();
}
