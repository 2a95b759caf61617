//! Renewals: together where possible, but so that a row that somebody keeps locked harms only its
//! own hold.

use std::sync::Arc;

use futures_util::future::join_all;

use super::call::{Call, Rows, by_position, millis, number, text};
use super::connection::Connection;
use crate::backend::{BoxFuture, Renewal, Renewed, StoreResult};

/// See [`Channel::renew`](crate::backend::Channel::renew).
pub(super) fn renew(
    connection: &Arc<Connection>,
    batch: &[Renewal],
) -> BoxFuture<StoreResult<Vec<Renewed>>> {
    // A renewal that shortens must keep its order, which only a call for one lock does.
    let may_join = |at: &usize| {
        let Renewal { lock, shortens, .. } = &batch[*at];
        (lock.kind.is_exclusive() || connection.shared.has_group_batches())
            && !shortens
            && !connection.shared.blocked.contains(&lock.key)
    };
    let (joined, mut single): (Vec<_>, Vec<_>) = (0..batch.len()).partition(may_join);
    let (mut exclusive, mut in_groups): (Vec<_>, Vec<_>) =
        joined.into_iter().partition(|at| batch[*at].lock.kind.is_exclusive());
    for joined in [&mut exclusive, &mut in_groups].into_iter().filter(|joined| joined.len() == 1) {
        single.append(joined);
    }
    let [of_exclusive, of_groups] = [&exclusive, &in_groups].map(|joined| {
        renew_together(Arc::clone(connection), joined.iter().map(|at| batch[*at].clone()).collect())
    });
    let apart = single.iter().map(|at| renew_one(connection, call(connection, &batch[*at])));
    let apart = join_all(apart);
    Box::pin(async move {
        let (of_exclusive, of_groups, apart) = tokio::join!(of_exclusive, of_groups, apart);
        let positions = exclusive.into_iter().chain(in_groups).chain(single);
        let results = of_exclusive.into_iter().chain(of_groups).chain(apart);
        let mut results: Vec<_> = positions.zip(results).collect();
        results.sort_unstable_by_key(|(at, _)| *at);
        Renewed::of_batch(results.into_iter().map(|(_, result)| result))
    })
}

/// Renews holds that are all exclusive, or all shared or limited.
async fn renew_together(
    connection: Arc<Connection>,
    batch: Vec<Renewal>,
) -> Vec<StoreResult<Renewed>> {
    let Some(first) = batch.first() else { return Vec::new() };
    let is_exclusive = first.lock.kind.is_exclusive();
    let together = Call::new(if is_exclusive { "renew_all" } else { "stay_all" })
        .keys(batch.iter().map(|it| &*it.lock.key))
        .owners(batch.iter().map(|it| &*it.lock.owner))
        .numbers(batch.iter().map(lease_millis));
    let result = if is_exclusive {
        let read = |rows: &Rows| {
            let codes = text(rows, 0)?.split(',').map(|code| code.parse().ok().map(renewed));
            codes.collect::<Option<Vec<_>>>().filter(|codes| codes.len() == batch.len())
        };
        connection.request_together(together, read).await
    } else {
        let read = |rows: &Rows| by_position(rows, batch.len(), |row| number(row, 0).map(renewed));
        connection
            .request_together(together.number(millis(connection.config().settings.claim)), read)
            .await
    };
    match result {
        Ok(Some(replies)) => replies.into_iter().map(Ok).collect(),
        Ok(None) => {
            let request = |renewal| renew_one(&connection, call(&connection, renewal).at_once());
            join_all(batch.iter().map(request)).await
        }
        Err(error) => vec![Err(error); batch.len()],
    }
}

fn call(connection: &Connection, renewal: &Renewal) -> Call {
    let call = Call::of("renew", &renewal.lock).number(lease_millis(renewal));
    call.number(millis(connection.config().settings.claim))
}

fn renew_one(connection: &Arc<Connection>, call: Call) -> BoxFuture<StoreResult<Renewed>> {
    connection.request(call, |rows| number(rows, 0).map(renewed))
}

pub(super) fn renewed(code: i64) -> Renewed {
    match code {
        // 6 tells clients up to 0.1.1 that the lock outlasts the lease by far.
        1 | 6 => Renewed::Renewed,
        2 => Renewed::Gone,
        3 => Renewed::Taken,
        _ => Renewed::Unanswered,
    }
}

/// The lease argument of the SQL functions: negative if the renewal may shorten the lease.
pub(super) fn lease_millis(renewal: &Renewal) -> i64 {
    let lease = millis(renewal.lease);
    if renewal.shortens { -lease } else { lease }
}
