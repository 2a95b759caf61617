//! Moves a slot of a Redis Cluster, in the steps of `redis-cli --cluster reshard`.

use testkit::{Cluster, RedisServer, eventually};

use super::round::Round;
use crate::common::LONG;

/// Moves the slot that has half of the round's keys. The round makes its calls after each step.
pub(super) async fn move_slot(cluster: &Cluster, round: &Round<'_>) {
    let tag = round.caller().keys.name();
    let (slot, from) = (cluster.slot(tag).to_string(), cluster.serving(tag));
    let to = (from + 1) % cluster.primaries().len();
    let keys_at = |node| cluster.server(node).run::<usize>(&["CLUSTER", "COUNTKEYSINSLOT", &slot]);
    let released_on_the_old_node = round.lock_each_kind().await;

    let migration = cluster.begin_to_move(tag, from, to);
    let nodes: String = cluster.server(from).run(&["CLUSTER", "NODES"]);
    assert!(nodes.contains(&format!("[{slot}->-")), "the slot is not migrating: {nodes}");
    for guard in released_on_the_old_node {
        round.caller().release(guard).await;
    }
    round.calls().await;

    assert_ne!(keys_at(from), 0, "the held locks are not on the old node");
    migration.move_keys();
    assert_eq!(keys_at(from), 0);
    assert_ne!(keys_at(to), 0);
    round.calls().await;

    migration.finish();
    assert_eq!(cluster.serving(tag), to);
    round.calls().await;

    // A node that imports the next slot must know the highest epoch, or its claim could lose.
    eventually("the nodes agree on the epoch", LONG, async || {
        let epochs: Vec<_> = cluster.primaries().iter().map(current_epoch).collect();
        epochs.iter().all(|epoch| *epoch == epochs[0])
    })
    .await;
}

fn current_epoch(node: &RedisServer) -> String {
    let info: String = node.run(&["CLUSTER", "INFO"]);
    info.lines().find(|line| line.starts_with("cluster_current_epoch:")).unwrap().to_owned()
}
