//! Releases: the lock is deleted on every node, and the next contender is woken once more than half are free.

use std::sync::Arc;
use std::time::Duration;

use super::failures::Failures;
use super::request_guards::DeleteRequest;
use super::requests::{Decide, Requests, return_early};
use super::round::Round;
use super::tally;
use crate::backend::{BoxFuture, Freed, Lock, NodeChannel, Released, StoreErrorKind, StoreResult};

pub(super) fn release(
    round: Round,
    lock: Lock,
    claim: Duration,
    free: fn(&dyn NodeChannel, &Lock) -> BoxFuture<StoreResult<Freed>>,
) -> BoxFuture<StoreResult<Released>> {
    return_early(move |mut decide: Decide<Released>| async move {
        let Round { quorum, connections } = &round;
        // The ballot is over: no renewal sets the lock on a node again.
        let (ballot, places) = quorum.ballots().end(&lock).unzip();
        let places = places.flatten();
        let at_nodes = ballot.as_ref().map_or_else(|| lock.clone(), |ballot| ballot.lock.clone());
        let mut replies = Vec::with_capacity(connections.len());
        let mut failures = Failures::new(connections.len());
        let (mut requests, race) = (Requests::new(), quorum.race());
        // A node's channel moves from `sent_on` to `answered_by` when the node replies.
        let (mut sent_on, mut answered_by) = (Vec::new(), vec![None; connections.len()]);
        for (node, connection) in connections.iter().enumerate() {
            let begin = |ballot| DeleteRequest::begin(quorum, Arc::clone(ballot), node);
            let deletes = [&ballot, &places].map(|ballot| ballot.as_ref().map(begin));
            let channel = connection.channel_or_open();
            if let Some(channel) = &channel {
                let request = race.run(connection, &at_nodes.key, free(&**channel, &at_nodes));
                let request =
                    deletes.into_iter().flatten().fold(request, |it, delete| delete.track(it));
                requests.add(node, request);
            } else {
                // Dropping the guards schedules a retry if the value may exist on the node.
                drop(deletes);
                failures.add(connection.node.down());
                replies.push(None);
            }
            sent_on.push(channel);
        }
        // Whether a reply since the last wake suggests that contenders are queued.
        let mut must_wake = false;
        // The nodes' queues may differ, so a wake after a late reply could reach a second contender.
        let mut has_woken = false;
        let mut verdict = None;
        loop {
            verdict = verdict.or_else(|| tally::released(connections.len(), &replies));
            if let Some(known) = &verdict {
                if known.is_some() && decide.is_open() {
                    quorum.ballots().forget(&lock);
                }
                if must_wake && !has_woken && known.is_some() {
                    must_wake = false;
                    // Wake before returning to the caller, whose process may exit right afterwards.
                    has_woken = wake(&round, &answered_by, &lock.key, claim).await;
                }
                if decide.is_open() {
                    let outcome = known.clone();
                    decide
                        .decide(outcome.ok_or_else(|| failures.error(StoreErrorKind::Unavailable)));
                }
            }
            match requests.next().await {
                None => return,
                Some((node, Ok(Freed { released, is_awaited }))) => {
                    answered_by[node] = sent_on[node].take();
                    // A node freed by an earlier attempt no longer reports its contenders.
                    must_wake |= is_awaited || (released == Released::Gone && ballot.is_some());
                    replies.push(Some(released));
                }
                Some((node, Err(error))) => {
                    sent_on[node] = None;
                    failures.add(error);
                    replies.push(None);
                }
            }
        }
    })
}

/// Wakes the first contender on the first node that has any. `channels` has one entry per node,
/// `None` for a node to skip. Returns whether a contender was notified.
///
/// A release calls this only once its outcome is known: an earlier try would meet nodes that are still
/// held. Only one contender is woken, since several would split the nodes among them.
pub(super) async fn wake(
    round: &Round,
    channels: &[Option<Arc<dyn NodeChannel>>],
    key: &Arc<str>,
    claim: Duration,
) -> bool {
    for (connection, channel) in round.connections.iter().zip(channels) {
        // If this fails, contenders still poll.
        if let Some(channel) = channel
            && let Ok(true) = connection.with_timeout(key, channel.wake(key, claim)).await
        {
            return true;
        }
    }
    false
}
