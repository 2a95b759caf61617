//! Renewals, several of which go in one script.

use std::sync::Arc;

use tokio::time::Instant;

use super::group;
use crate::backend::redis::command::reply;
use crate::backend::redis::command::request::Request;
use crate::backend::redis::command::slot::slot;
use crate::backend::redis::connection::{Connection, SendMode};
use crate::backend::{BoxFuture, Renewal, Renewed, StoreResult};
use crate::util::group::{by_group, pick, put_back};
use crate::util::join::all;

/// Resolves to one result for each renewal of a batch, in order.
pub(crate) type Renewing = BoxFuture<StoreResult<Vec<Renewed>>>;

/// Renews a batch at the first poll: shared holds together, and exclusive holds together.
pub(crate) fn send(connection: &Arc<Connection>, batch: &[Renewal]) -> Renewing {
    if !batch.iter().any(is_shared) {
        return exclusive(connection, batch.to_vec());
    }
    let kinds = groups(batch, &|renewal| is_shared(renewal).into());
    in_groups(connection, batch, kinds, |connection, part| {
        if is_shared(&part[0]) { shared(connection, part) } else { exclusive(connection, part) }
    })
}

/// The positions of the renewals in `batch`, by group.
pub(crate) fn groups(
    batch: &[Renewal],
    group_of: &dyn Fn(&Renewal) -> usize,
) -> Vec<(usize, Vec<usize>)> {
    by_group(&mut batch.iter().map(group_of))
}

fn is_shared(renewal: &Renewal) -> bool {
    !renewal.lock.kind.is_exclusive()
}

fn shared(connection: &Arc<Connection>, batch: Vec<Renewal>) -> Renewing {
    let connection = Arc::clone(connection);
    Box::pin(async move {
        let (connection, began) = (&*connection, Instant::now());
        let together = group::renew(connection, &batch).await?;
        let answers = batch.iter().zip(together).map(|(renewal, answer)| {
            Box::pin(async move {
                if let Some(answer) = answer {
                    return Ok(answer);
                }
                let request = Request::renew_in_group(renewal, connection.server.claim());
                let reply = Box::pin(group::send_again(connection, request, began)).await?;
                reply::renewed_one(reply, connection.address())
            })
        });
        all(answers.collect()).await.into_iter().collect()
    })
}

/// Renews exclusive holds with one script call. A cluster node, or a proxy in front of one, gets
/// one call for each hash slot; a proxy that may route by the first key, one for each lock.
fn exclusive(connection: &Arc<Connection>, batch: Vec<Renewal>) -> Renewing {
    let (connection, is_clustered) = (Arc::clone(connection), connection.server.is_clustered());
    Box::pin(async move {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        let is_each_alone = connection.server.may_be_sharded();
        if !is_clustered && !is_each_alone {
            let answer = together(&connection, &batch).await;
            if answer.is_ok() || !connection.server.is_clustered() {
                return answer;
            }
            // The server just refused keys of several slots.
        }
        let parts = if is_each_alone {
            by_group(&mut (0..batch.len()))
        } else {
            groups(&batch, &|renewal| slot(renewal.lock.key.as_bytes()).into())
        };
        let in_parts = in_groups(&connection, &batch, parts, |connection, part| {
            let connection = Arc::clone(connection);
            Box::pin(async move { together(&connection, &part).await })
        });
        in_parts.await
    })
}

async fn together(connection: &Connection, batch: &[Renewal]) -> StoreResult<Vec<Renewed>> {
    let request = Request::renew(batch, connection.server.config.format);
    let reply = connection.send(&request, SendMode::Plain).await?;
    reply::renewed(&reply, batch.len(), connection.address())
}

/// Renews all groups concurrently, each with `renew`. Fails only if all groups fail: behind a
/// proxy they may be on different servers.
fn in_groups(
    connection: &Arc<Connection>,
    batch: &[Renewal],
    groups: Vec<(usize, Vec<usize>)>,
    renew: fn(&Arc<Connection>, Vec<Renewal>) -> Renewing,
) -> Renewing {
    let mut requests = Vec::new();
    for (_, positions) in &groups {
        requests.push(renew(connection, pick(batch, positions)));
    }
    let mut renewed = vec![Renewed::Unanswered; batch.len()];
    Box::pin(async move {
        let mut failure = None;
        for ((_, positions), answers) in groups.iter().zip(all(requests).await) {
            match answers {
                Ok(answers) => put_back(&mut renewed, positions, answers),
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if renewed.iter().all(|it| *it == Renewed::Unanswered) => Err(error),
            _ => Ok(renewed),
        }
    })
}
