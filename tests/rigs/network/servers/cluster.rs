//! A Redis Cluster of three shards. A failure is detected after 5 seconds.

use std::slice;

use super::{Redis, Replicated, Store, addresses};
use crate::clock::until;
use crate::hosts::{Host, Network};

pub(crate) struct Cluster {
    pub(crate) primaries: [Redis; 3],
    /// Only the first shard has a replica, since it has all keys of the workers.
    pub(crate) replica: Redis,
}

impl Store for Cluster {
    fn start(network: &Network) -> Self {
        let settings = "cluster-enabled yes\ncluster-node-timeout 5000";
        let nodes: [_; 4] = network.hosts("node").map(|host| Redis::server(host, settings));
        for (index, slots) in ["0 5460", "5461 10922", "10923 16383"].into_iter().enumerate() {
            nodes[index].ask::<()>(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
            nodes[index].ask::<()>(&format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1));
        }
        for node in &nodes[1..] {
            node.ask::<()>(&format!("CLUSTER MEET {} 6379", nodes[0].host.address));
        }
        let all_say =
            |command, text| nodes.iter().all(|it| it.ask::<String>(command).contains(text));
        until("the nodes form a cluster", || all_say("CLUSTER INFO", "cluster_state:ok"));

        let id: String = nodes[0].ask("CLUSTER MYID");
        nodes[3].ask::<()>(&format!("CLUSTER REPLICATE {id}"));
        nodes[0].await_replicas(1);
        until("all nodes know the replica", || all_say("CLUSTER NODES", "slave"));
        let [primaries @ .., replica] = nodes;
        Self { primaries, replica }
    }

    fn url(&self) -> String {
        format!("redis-cluster://{}", addresses(self.primaries.iter().map(|node| &*node.host)))
    }

    fn primary(&self) -> &Host {
        &self.primaries[0].host
    }
}

impl Replicated for Cluster {
    fn replicas(&self) -> &[Redis] {
        slice::from_ref(&self.replica)
    }

    fn promoted(&self) -> Option<&Redis> {
        self.replica.is_primary().then_some(&self.replica)
    }
}
