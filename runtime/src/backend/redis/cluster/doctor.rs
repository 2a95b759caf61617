//! The primaries of a cluster, for `distlock doctor`.

use super::config::ClusterConfig;
use super::topology::{Address, Layout, Topology};
use crate::backend::redis::command::error;
use crate::backend::redis::connection::opening::dial::ask;
use crate::backend::redis::doctor::ExaminedServer;
use crate::backend::redis::server::Server;

impl ClusterConfig {
    /// The primaries, as the first node of the URL that answers names them.
    pub(crate) async fn primaries(&self) -> Result<Vec<ExaminedServer>, String> {
        let mut outcome = Ok(Vec::new());
        for seed in &self.seeds {
            outcome = self.primaries_by(seed).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    async fn primaries_by(&self, seed: &Address) -> Result<Vec<ExaminedServer>, String> {
        let mut redis = ExaminedServer::find(self.at(seed)).await?.connect().await?;
        let reply = ask(&mut redis, redis::cmd("CLUSTER").arg("SLOTS")).await;
        let reply = reply.map_err(|error| error::explain(&error, &seed.to_string()).to_string())?;
        let layout = Layout::read(&reply, seed).ok_or("the cluster has no slots")?;
        let (topology, mut primaries) = (Topology::new(layout), Vec::new());
        for address in topology.primaries() {
            let node = Server::of_cluster(self.at(address), topology.slot_of(address));
            primaries.push(ExaminedServer::of(node).await?);
        }
        Ok(primaries)
    }
}
