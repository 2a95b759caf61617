//! Waits for the replicas of a node. `WAIT` only covers writes on its own connection, so it is sent
//! on the connection that carried the renewals.

use std::time::Duration;

use futures_util::future::join_all;

use super::node_connections::Purpose;
use super::renew::renew_on_node;
use super::router::{ClusterRouter, RouteError};
use crate::backend::redis::command::reply;
use crate::backend::redis::command::request::Request;
use crate::backend::{Renewal, Renewed, StoreError, StoreResult};

/// Renews the locks of one node, then waits for the replicas of every node that answered. Also
/// returns the lowest number of acknowledgements among these nodes.
pub(super) async fn renew_on_replicas(
    router: &ClusterRouter,
    batch: &[Renewal],
    replicas: u32,
    within: Duration,
) -> Result<(Vec<Renewed>, u32), RouteError> {
    let (renewed, nodes) = renew_on_node(router, batch).await?;
    if !renewed.iter().any(|renewed| renewed.is_renewed()) {
        return Ok((renewed, 0));
    }
    let counts = nodes.iter().map(|node| async move {
        let connection = router.connections.by_name(node).ok_or_else(|| lost(node))?;
        let count = connection.request(Request::wait(replicas, within), reply::acknowledged).await;
        count.inspect_err(|error| router.note_failure(error))
    });
    let counts: StoreResult<Vec<u32>> = join_all(counts).await.into_iter().collect();
    Ok((renewed, counts?.into_iter().min().unwrap_or(0)))
}

/// Checks that `WAIT` is allowed. Success on any one primary is enough.
pub(super) async fn try_to_wait(router: &ClusterRouter) -> StoreResult<()> {
    let nodes = &router.nodes.connections;
    let mut primaries = router.connections.topology().primaries().to_vec();
    primaries.sort_by_key(|address| !nodes.reaches(address));
    let ask = |address| async move {
        let connection = nodes.get(&address, Purpose::Requests).await?;
        let request = Request::wait(0, Duration::from_millis(1));
        connection.request(request, reply::acknowledged).await.map(drop)
    };
    router.nodes.cluster().ask_any(primaries, ask).await
}

fn lost(node: &str) -> StoreError {
    let text = format!("redis at {node} renewed a lock, but its replication cannot be checked");
    StoreError::unavailable(text)
}
