//! Renewals, several of which go in one script.

use std::future::Future;
use std::sync::Arc;

use redis::Value;

use crate::backend::redis::command::reply;
use crate::backend::redis::command::request::Request;
use crate::backend::redis::command::slot::slot;
use crate::backend::redis::connection::Connection;
use crate::backend::{BoxFuture, Renewal, Renewed, StoreResult};
use crate::util::group::{by_group, pick, put_back};
use crate::util::join::all;

/// Renews the places of owners that hold their locks with others, each by a script of its own, at the first poll.
pub(crate) fn places(
    connection: &Arc<Connection>,
    batch: &[Renewal],
) -> BoxFuture<StoreResult<Vec<Renewed>>> {
    let mut places = Vec::new();
    for renewal in batch {
        let request = Request::stay(renewal, connection.server.claim());
        places.push(Box::pin(connection.request(request, reply::stayed)));
    }
    let places = all(places);
    Box::pin(async move {
        let mut renewed = Vec::new();
        for answer in places.await {
            renewed.push(answer?);
        }
        Ok(renewed)
    })
}

/// Renews all locks by one script, at the first poll.
pub(crate) fn together(
    connection: &Arc<Connection>,
    batch: &[Renewal],
) -> impl Future<Output = StoreResult<Vec<Renewed>>> + Send + use<> {
    let count = batch.len();
    let read = move |reply: Value, address: &str| reply::renewed(&reply, count, address);
    connection.request(Request::renew(batch, connection.server.config.format), read)
}

/// Renews the locks of each hash slot by a script of their own, all at once: for a node of a cluster, or a
/// proxy in front of one, that takes one slot a script.
pub(crate) async fn by_slot(
    connection: &Arc<Connection>,
    batch: &[Renewal],
) -> StoreResult<Vec<Renewed>> {
    let slots = by_group(&mut batch.iter().map(|renewal| slot(renewal.lock.key.as_bytes()).into()));
    let mut scripts: Vec<BoxFuture<_>> = Vec::new();
    for (_, positions) in &slots {
        scripts.push(Box::pin(together(connection, &pick(batch, positions))));
    }
    let mut renewed = vec![Renewed::Unanswered; batch.len()];
    for ((_, positions), answers) in slots.iter().zip(all(scripts).await) {
        put_back(&mut renewed, positions, answers?);
    }
    Ok(renewed)
}
