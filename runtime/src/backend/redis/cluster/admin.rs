//! Admin requests on a cluster: listing and inspecting locks, and replacing their owners.

use std::sync::Arc;
use std::time::Duration;

use super::router::{ClusterRouter, RouteError};
use crate::backend::redis::command::request::Request;
use crate::backend::redis::command::role::Role;
use crate::backend::redis::command::slot::slot;
use crate::backend::redis::command::{admin_reply, messages};
use crate::backend::redis::list;
use crate::backend::{ListPage, ListPosition, Lock, Occupancy, Replaced};

pub(super) async fn look(
    router: &ClusterRouter,
    key: &str,
    most: usize,
) -> Result<Occupancy, RouteError> {
    let turn = router.nodes.order.turn("", Role::Harmless);
    let request = Request::look(key, most);
    let (reply, address) = router.request(slot(key.as_bytes()), &request, turn).await?;
    Ok(admin_reply::occupancy(reply, &address)?)
}

/// Returns the next page of locks. Nodes are scanned in address order, so that a listing can resume
/// after the topology has changed.
pub(super) async fn list(
    router: &ClusterRouter,
    prefix: &str,
    from: ListPosition,
) -> Result<ListPage, RouteError> {
    let primaries = router.connections.topology().primaries().iter();
    let mut nodes: Vec<_> = primaries.map(|address| (address.to_string(), address)).collect();
    nodes.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    let mut left = nodes.into_iter().skip_while(|(name, _)| **name < *from.part);
    let Some((name, address)) = left.next() else { return Ok(ListPage::default()) };
    // The node where the last page ended may be gone.
    let cursor = if *name == *from.part { from.cursor } else { 0 };
    let connection = router.connection(address).await?;
    let (locks, cursor) = list::page(&connection, prefix, cursor).await?;
    let next = match cursor {
        0 => left.next().map(|(name, _)| ListPosition { part: name.into(), cursor: 0 }),
        cursor => Some(ListPosition { part: name.into(), cursor }),
    };
    Ok(ListPage { locks, next })
}

/// Sends one step of a roll call to the node that stores its answers.
pub(super) async fn roll(
    router: &ClusterRouter,
    id: &str,
    request: &Request,
) -> Result<Vec<Arc<str>>, RouteError> {
    let turn = router.nodes.order.turn("", request.role);
    let (reply, _) = router.request(slot(messages::roll_key(id).as_bytes()), request, turn).await?;
    Ok(admin_reply::roll(&reply))
}

/// Returns the traffic of the node whose `ListPosition::part` is `name`, or 0 if it is gone.
pub(super) async fn traffic(router: &ClusterRouter, name: &str) -> Result<u64, RouteError> {
    let mut primaries = router.connections.topology().primaries().iter();
    let Some(address) = primaries.find(|address| address.to_string() == name) else { return Ok(0) };
    let read = |reply, address: &str| admin_reply::traffic(&reply, address);
    Ok(router.connection(address).await?.request(Request::statistics(), read).await?)
}

pub(super) async fn replace(
    router: &ClusterRouter,
    former: Option<&str>,
    lock: &Lock,
    lease: Duration,
) -> Result<Replaced, RouteError> {
    let request = Request::replace(former, lock, lease);
    let turn = router.nodes.order.turn(&lock.owner, request.role);
    let (reply, address) = router.request(slot(lock.key.as_bytes()), &request, turn).await?;
    Ok(admin_reply::replaced(reply, &address)?)
}

/// Announces a replaced owner. One node is enough: it forwards the message to the others.
pub(super) async fn announce(router: &ClusterRouter, key: &str) -> Result<(), RouteError> {
    let request = Request::announce(key);
    let turn = router.nodes.order.turn("", request.role);
    router.request(slot(key.as_bytes()), &request, turn).await?;
    Ok(())
}
