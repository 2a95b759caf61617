//! Renewals of many locks: one script for each node, whatever slots their keys are in.
//!
//! A node lets a script use keys of any slots that it serves, if none of them is declared. Some
//! providers refuse such scripts: there each slot gets a script that declares its keys. Per-slot
//! scripts are also used for keys that the node does not serve, for moving slots, and for
//! Redisson's locks.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use super::router::{ClusterRouter, RouteError};
use crate::backend::redis::command::reply;
use crate::backend::redis::command::request::Request;
use crate::backend::redis::command::slot::slot;
use crate::backend::redis::format::LockFormat;
use crate::backend::{Renewal, Renewed, StoreError, StoreErrorKind, StoreResult};
use crate::util::group::{by_group, pick};
use crate::util::join::all;
use crate::util::timeout::within;

/// Renews `batch` on all nodes concurrently, and returns the answers in the batch's order.
pub(super) async fn renew(router: &ClusterRouter, batch: &[Renewal]) -> StoreResult<Vec<Renewed>> {
    let topology = router.connections.topology();
    let node_of = |renewal: &Renewal| topology.owner(slot(renewal.lock.key.as_bytes()));
    let nodes = by_group(&mut batch.iter().map(|renewal| node_of(renewal).unwrap_or(usize::MAX)));
    let parts = nodes.iter().map(|(_, positions)| {
        let part = pick(batch, positions);
        Box::pin(async move { renew_on_node(router, &part).await })
    });
    let answers = all(parts.collect()).await;
    let mut renewed = vec![Renewed::Unanswered; batch.len()];
    let mut failure = None;
    for ((_, positions), answer) in nodes.iter().zip(answers) {
        match answer {
            Ok((part, _)) => {
                positions.iter().zip(part).for_each(|(position, code)| renewed[*position] = code);
            }
            Err(error) => failure = Some(error),
        }
    }
    if !batch.is_empty() && renewed.iter().all(|code| *code == Renewed::Unanswered) {
        let nobody = || {
            let text = "no node of the cluster answered for any of these locks";
            StoreError::new(StoreErrorKind::Unavailable, text)
        };
        return Err(failure.unwrap_or_else(nobody));
    }
    Ok(renewed)
}

/// Renews locks that the topology assigns to one node. Also returns the nodes that answered.
pub(super) async fn renew_on_node(
    router: &ClusterRouter,
    batch: &[Renewal],
) -> StoreResult<(Vec<Renewed>, Vec<Arc<str>>)> {
    let Some(first) = batch.first() else { return Ok(Default::default()) };
    if batch.iter().any(is_group_hold) {
        return Box::pin(renew_each_kind(router, batch)).await;
    }
    let slot_of = |renewal: &Renewal| slot(renewal.lock.key.as_bytes());
    if batch.iter().all(|renewal| slot_of(renewal) == slot_of(first)) {
        let (renewed, node) = renew_in_slot(router, batch).await?;
        return Ok((renewed, vec![node]));
    }
    let server = router.server(slot_of(first))?;
    let (mut renewed, mut nodes) = (vec![Renewed::Unanswered; batch.len()], Vec::new());
    let mut refusal = None;
    if !server.declares_keys() && server.config.format == LockFormat::Distlock {
        match renew_together(router, batch).await {
            Ok((answers, node)) => {
                renewed = answers;
                nodes.push(node);
            }
            Err(RouteError::Refused(error)) => refusal = Some(error),
            Err(error) => return Err(error.into()),
        }
    }
    let left = (0..batch.len()).filter(|index| renewed[*index] == Renewed::Unanswered);
    let left: Vec<usize> = left.collect();
    let slots = by_group(&mut left.iter().map(|index| slot_of(&batch[*index]).into()));
    // Bound the wait for each slot, so that it cannot delay the answers for the other locks.
    let patience = batch.iter().map(|renewal| renewal.lease / 8).min().unwrap_or(Duration::ZERO);
    let scripts = slots.iter().map(|(_, positions)| {
        let part = pick(batch, &pick(&left, positions));
        Box::pin(async move { within(patience, pin!(renew_in_slot(router, &part))).await })
    });
    let mut failure = None;
    for ((_, positions), answer) in slots.iter().zip(all(scripts.collect()).await) {
        match answer {
            Some(Ok((codes, node))) => {
                let indexes = positions.iter().map(|position| left[*position]);
                indexes.zip(codes).for_each(|(index, code)| renewed[index] = code);
                if !nodes.contains(&node) {
                    nodes.push(node);
                }
            }
            Some(Err(error)) => failure = Some(error),
            None => {}
        }
    }
    match (refusal, failure) {
        // The per-slot scripts failed too, so undeclared keys were not the cause of the refusal.
        (Some(error), _) if nodes.is_empty() => return Err(error),
        (None, Some(error)) if nodes.is_empty() => return Err(error.into()),
        (Some(_), _) => server.mark_declares_keys(),
        _ => {}
    }
    Ok((renewed, nodes))
}

/// Renews all group holds together, and all exclusive holds together.
async fn renew_each_kind(
    router: &ClusterRouter,
    batch: &[Renewal],
) -> StoreResult<(Vec<Renewed>, Vec<Arc<str>>)> {
    let (places, others): (Vec<_>, Vec<_>) =
        (0..batch.len()).partition(|at| is_group_hold(&batch[*at]));
    let (in_groups, alone) = (pick(batch, &places), pick(batch, &others));
    let (of_places, of_others) =
        tokio::join!(router.renew_in_groups(&in_groups), renew_on_node(router, &alone));
    let (mut renewed, mut nodes) = (vec![Renewed::Unanswered; batch.len()], Vec::new());
    let mut failure = None;
    for (at, answer) in places.into_iter().zip(of_places) {
        match answer {
            Ok((answer, node)) => {
                renewed[at] = answer;
                nodes.push(node);
            }
            Err(error) => failure = Some(error.into()),
        }
    }
    match of_others {
        Ok((answers, more)) => {
            others.into_iter().zip(answers).for_each(|(at, answer)| renewed[at] = answer);
            nodes.extend(more);
        }
        Err(error) => failure = Some(error),
    }
    nodes.sort_unstable();
    nodes.dedup();
    match failure {
        Some(error) if nodes.is_empty() => Err(error),
        _ => Ok((renewed, nodes)),
    }
}

/// Whether the renewal is for a member of a group of holders.
fn is_group_hold(renewal: &Renewal) -> bool {
    !renewal.lock.kind.is_exclusive()
}

/// Renews with one script that declares no keys. `Unanswered` for the keys that the node could not
/// read.
async fn renew_together(
    router: &ClusterRouter,
    batch: &[Renewal],
) -> Result<(Vec<Renewed>, Arc<str>), RouteError> {
    let request = Request::renew_together(batch);
    let position = router.nodes.order.position("", request.role);
    let slot = slot(batch[0].lock.key.as_bytes());
    let (reply, address) = router.request(slot, &request, position).await?;
    let Value::Array(codes) = reply else { return Err(unreadable(&address).into()) };
    let codes = codes.into_iter().map(|code| match code {
        Value::Int(5) => Some(Renewed::Unanswered),
        code => reply::renewed(&Value::Array(vec![code]), 1, &address).ok()?.pop(),
    });
    // Require exactly one code per lock: a missing code would shift the others.
    let codes: Option<Vec<_>> = codes.collect();
    let codes = codes.filter(|codes| codes.len() == batch.len());
    Ok((codes.ok_or_else(|| unreadable(&address))?, address))
}

/// Renews locks of a single slot with one script that declares its keys.
async fn renew_in_slot(
    router: &ClusterRouter,
    batch: &[Renewal],
) -> Result<(Vec<Renewed>, Arc<str>), RouteError> {
    let request = Request::renew(batch, router.nodes.cluster().format());
    let position = router.nodes.order.position("", request.role);
    let slot = slot(batch[0].lock.key.as_bytes());
    let (reply, address) = router.request(slot, &request, position).await?;
    Ok((reply::renewed(&reply, batch.len(), &address)?, address))
}

fn unreadable(address: &Arc<str>) -> StoreError {
    let text = format!("redis at {address} did not return one valid result per renewal");
    StoreError::new(StoreErrorKind::Unavailable, text)
}
