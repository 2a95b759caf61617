//! Renewals. Once more than half of the nodes confirm a lock, it is set again on those that have lost it.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::select;

use super::ballot::Ballot;
use super::failures::Failures;
use super::race::Race;
use super::request_guards::SetRequest;
use super::requests::{Decide, Requests, return_early};
use super::round::Round;
use super::take_request::{TakeReply, TakeRequest};
use super::tally;
use crate::backend::{BoxFuture, NodeChannel, Renewal, Renewed, StoreResult};
use crate::util::clock::Timestamp;
use crate::util::timeout::until_silent;

pub(super) fn renew(round: Round, batch: Vec<Renewal>) -> BoxFuture<StoreResult<Vec<Renewed>>> {
    return_early(
        move |decide| async move { Renewing::begin(round, batch).read_replies(decide).await },
    )
}

/// A node's reply to the whole batch, and the channel that it came by.
type BatchReply = StoreResult<(Arc<dyn NodeChannel>, Vec<Renewed>)>;

struct Renewing {
    round: Round,
    begun_at: Timestamp,
    /// The batch, with each owner replaced by the value of its ballot.
    renewals: Arc<Vec<Renewal>>,
    /// For each lock its live ballot, and when that ends after this renewal.
    ballots: Vec<Option<(Arc<Ballot>, Timestamp)>>,
    requests: Requests<BatchReply>,
    race: Arc<Race>,
    /// The replies so far, in order of arrival; `None` for a node that failed.
    replies: Vec<Option<Vec<Renewed>>>,
    failures: Failures,
    /// Locks that a node has lost: the node, the channel to it, and the place in the batch.
    gone: Vec<(usize, Arc<dyn NodeChannel>, usize)>,
    restores: Requests<StoreResult<()>>,
}

impl Renewing {
    fn begin(round: Round, mut renewals: Vec<Renewal>) -> Self {
        let begun_at = round.quorum.now();
        let mut ballots = Vec::with_capacity(renewals.len());
        {
            let mut known = round.quorum.ballots();
            for renewal in &mut renewals {
                let ends = known.keep(renewal, begun_at);
                let ballot = known.live(&renewal.lock);
                // Without a live ballot, send the plain owner: the nodes will report the lock as
                // lost.
                if let Some(ballot) = &ballot {
                    renewal.lock = ballot.lock.clone();
                }
                ballots.push(ballot.map(|ballot| (ballot, ends)));
            }
        }
        let renewals = Arc::new(renewals);
        let (mut requests, race) = (Requests::new(), round.quorum.race());
        for (node, connection) in round.connections.iter().enumerate() {
            let (connection, renewals) = (Arc::clone(connection), Arc::clone(&renewals));
            let race = Arc::clone(&race);
            requests.add(
                node,
                Box::pin(async move {
                    // Wait for the connection, in the background if need be, so that a node that
                    // comes back gets the lock with the next renewal.
                    let channel = connection.reach().await?;
                    let key =
                        renewals.first().map(|it| Arc::clone(&it.lock.key)).unwrap_or_default();
                    let replies = race.run(&connection, &key, channel.renew(&renewals)).await?;
                    Ok((channel, replies))
                }),
            );
        }
        let failures = Failures::new(round.connections.len());
        Self {
            round,
            begun_at,
            renewals,
            ballots,
            requests,
            race,
            replies: Vec::new(),
            failures,
            gone: Vec::new(),
            restores: Requests::new(),
        }
    }

    async fn read_replies(&mut self, mut decide: Decide<Vec<Renewed>>) {
        // A connect may take longer than a request. The caller waits for it only as for a silent node,
        // and the connect then continues in the background.
        let (quorum, race) = (Arc::clone(&self.round.quorum), Arc::clone(&self.race));
        let (connections, never) = (self.round.connections.clone(), pin!(pending::<()>()));
        let silent_for = || quorum.silent_for(&connections, "").max(race.since_majority());
        let mut overdue = pin!(until_silent(quorum.nodes[0].answers_within(), silent_for, never));
        loop {
            let mut if_uncertain = None;
            // All are awaited together, so that a node that hangs holds up no other.
            select! {
                biased;
                Some(_) = self.restores.next() => continue,
                Some((node, reply)) = self.requests.next() => self.count(node, reply),
                _ = &mut overdue, if decide.is_open() => if_uncertain = Some(Renewed::Unanswered),
                else => return,
            }
            let verdicts = self.verdicts();
            if decide.is_open()
                && let Some(outcome) = self.outcome(&verdicts, if_uncertain)
            {
                decide.decide(outcome);
            }
            self.restore(&verdicts);
        }
    }

    fn count(&mut self, node: usize, reply: BatchReply) {
        match reply {
            Ok((channel, replies)) => {
                for (index, reply) in replies.iter().enumerate() {
                    if *reply == Renewed::Gone {
                        self.gone.push((node, Arc::clone(&channel), index));
                    }
                }
                self.replies.push(Some(replies));
            }
            Err(error) => {
                self.failures.add(error);
                self.replies.push(None);
            }
        }
    }

    /// The verdict on each lock of the batch; `None` if it is not certain yet.
    fn verdicts(&self) -> Vec<Option<Renewed>> {
        let verdict = |index: usize| {
            let of_nodes = self.replies.iter().map(|node| node.as_ref().map(|all| all[index]));
            // A node that cannot tell counts as one that does not answer.
            let known = of_nodes.map(|reply| reply.filter(|it| *it != Renewed::Unanswered));
            tally::renewed(self.round.connections.len(), &known.collect::<Vec<_>>())
        };
        (0..self.renewals.len()).map(verdict).collect()
    }

    /// The reply to the whole batch, once every lock has a verdict or `if_uncertain` stands in
    /// for it.
    fn outcome(
        &self,
        verdicts: &[Option<Renewed>],
        if_uncertain: Option<Renewed>,
    ) -> Option<StoreResult<Vec<Renewed>>> {
        let renewed: Vec<_> =
            verdicts.iter().map(|it| it.or(if_uncertain)).collect::<Option<_>>()?;
        let is_unanswered = renewed.iter().all(|verdict| *verdict == Renewed::Unanswered);
        Some(if is_unanswered { Err(self.failures.no_majority()) } else { Ok(renewed) })
    }

    /// Sets locks that more than half of the nodes confirmed on the nodes that have lost them. So a node that
    /// restarted without data, or got the lock too late, counts again from the next renewal on.
    fn restore(&mut self, verdicts: &[Option<Renewed>]) {
        let now = self.round.quorum.now();
        for (node, channel, index) in std::mem::take(&mut self.gone) {
            let Some(verdict) = verdicts[index] else {
                self.gone.push((node, channel, index));
                continue;
            };
            let Some((ballot, ends)) =
                self.ballots[index].as_ref().filter(|_| verdict.is_renewed())
            else {
                continue;
            };
            // As long as on the other nodes, which may have more than this renewal asks for.
            let lease = ends.since(now);
            if lease < SHORTEST_RESTORED_LEASE {
                continue;
            }
            ballot.state().found_gone(node, self.begun_at);
            // After a release the ballot is over, and this sets nothing.
            let Some(set) = SetRequest::begin(&self.round.quorum, ballot, node, lease) else {
                continue;
            };
            let owner = Arc::clone(&ballot.lock.owner);
            let request = TakeRequest::Acquire.send(channel, ballot.lock.clone(), lease);
            let request = self.round.connections[node].with_timeout(&ballot.lock.key, request);
            self.restores.add(
                node,
                Box::pin(async move {
                    // A failed request may have taken effect. Dropping `set` records that.
                    let reply = request.await?;
                    set.answered(!matches!(reply, TakeReply::HeldBy(holder) if holder != owner));
                    Ok(())
                }),
            );
        }
    }
}

const SHORTEST_RESTORED_LEASE: Duration = Duration::from_millis(1);
