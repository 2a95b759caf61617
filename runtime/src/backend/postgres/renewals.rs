//! Renewals: together where possible, but so that a row that somebody keeps locked harms only its
//! own hold.

use std::sync::Arc;

use super::call::{Call, millis, number, text};
use super::connection::Connection;
use crate::backend::{BoxFuture, Renewal, Renewed, StoreResult};
use crate::util::group::pick;
use crate::util::join::all;

/// See [`Channel::renew`](crate::backend::Channel::renew).
pub(super) fn renew(
    connection: &Arc<Connection>,
    batch: &[Renewal],
) -> BoxFuture<StoreResult<Vec<Renewed>>> {
    // A renewal that shortens must keep its order, which only a call for one lock does.
    let may_join = |at: &usize| {
        let Renewal { lock, shortens, .. } = &batch[*at];
        lock.kind.is_exclusive() && !shortens && !connection.shared.blocked.contains(&lock.key)
    };
    let (mut joined, mut single): (Vec<_>, Vec<_>) = (0..batch.len()).partition(may_join);
    if joined.len() == 1 {
        single.append(&mut joined);
    }
    let together = renew_together(Arc::clone(connection), pick(batch, &joined));
    let request = |at: &usize| renew_one(connection, call(connection, &batch[*at]));
    let apart = all(single.iter().map(request).collect());
    let mut answers = vec![Renewed::Unanswered; batch.len()];
    Box::pin(async move {
        let (together, apart) = tokio::join!(together, apart);
        let mut failure = None;
        for (at, answer) in joined.into_iter().zip(together).chain(single.into_iter().zip(apart)) {
            match answer {
                Ok(answer) => answers[at] = answer,
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if answers.iter().all(|it| *it == Renewed::Unanswered) => Err(error),
            _ => Ok(answers),
        }
    })
}

async fn renew_together(
    connection: Arc<Connection>,
    batch: Vec<Renewal>,
) -> Vec<StoreResult<Renewed>> {
    if batch.is_empty() {
        return Vec::new();
    }
    let together = Call::new("renew_all")
        .keys(batch.iter().map(|it| &*it.lock.key))
        .owners(batch.iter().map(|it| &*it.lock.owner))
        .numbers(batch.iter().map(lease_millis));
    let answer = connection.request_together(together, |answer| {
        let codes = text(answer, 0)?.split(',').map(|code| code.parse().ok().map(renewed));
        codes.collect::<Option<Vec<_>>>().filter(|codes| codes.len() == batch.len())
    });
    match answer.await {
        Ok(Some(answers)) => answers.into_iter().map(Ok).collect(),
        Ok(None) => {
            let request = |renewal| renew_one(&connection, call(&connection, renewal).at_once());
            let requests = batch.iter().map(request).collect();
            all(requests).await
        }
        Err(error) => vec![Err(error); batch.len()],
    }
}

fn call(connection: &Connection, renewal: &Renewal) -> Call {
    let call = Call::of("renew", &renewal.lock).number(lease_millis(renewal));
    call.number(millis(connection.config().claim))
}

fn renew_one(connection: &Arc<Connection>, call: Call) -> BoxFuture<StoreResult<Renewed>> {
    connection.request(call, |answer| number(answer, 0).map(renewed))
}

pub(super) fn renewed(code: i64) -> Renewed {
    match code {
        1 => Renewed::Renewed,
        2 => Renewed::Gone,
        3 => Renewed::Taken,
        6 => Renewed::RenewedForLonger,
        _ => Renewed::Unanswered,
    }
}

/// The lease argument of the SQL functions: negative if the renewal may shorten the lease.
pub(super) fn lease_millis(renewal: &Renewal) -> i64 {
    let lease = millis(renewal.lease);
    if renewal.shortens { -lease } else { lease }
}
