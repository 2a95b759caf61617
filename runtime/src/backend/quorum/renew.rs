//! Renewals. Once more than half of the nodes confirm a lock, it is set again on those that have lost it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::select;
use tokio::time::sleep;

use super::ask::{Answer, Ask, send};
use super::ballot::Ballot;
use super::failures::Failures;
use super::request_guards::SetRequest;
use super::requests::{Decide, Requests, early};
use super::round::Round;
use super::tally;
use crate::backend::{BoxFuture, NodeChannel, Renewal, Renewed, StoreResult};
use crate::util::clock::Timestamp;

pub(super) fn renew(round: Round, batch: Vec<Renewal>) -> BoxFuture<StoreResult<Vec<Renewed>>> {
    early(move |decide| async move { Renewing::begin(round, batch).collect(decide).await })
}

/// A node's answer to the whole batch, and the channel that it came by.
type BatchAnswer = StoreResult<(Arc<dyn NodeChannel>, Vec<Renewed>)>;

struct Renewing {
    round: Round,
    begun_at: Timestamp,
    /// The batch, with each owner replaced by the value of its ballot.
    renewals: Arc<Vec<Renewal>>,
    ballots: Vec<Option<Arc<Ballot>>>,
    requests: Requests<BatchAnswer>,
    /// The replies so far, in order of arrival; `None` for a node that failed.
    answers: Vec<Option<Vec<Renewed>>>,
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
            for Renewal { lock, lease, .. } in &mut renewals {
                known.keep(lock, begun_at + *lease);
                let ballot = known.live(lock);
                // Without a live ballot, send the plain owner: the nodes will report the lock as
                // lost.
                if let Some(ballot) = &ballot {
                    *lock = ballot.lock.clone();
                }
                ballots.push(ballot);
            }
        }
        let renewals = Arc::new(renewals);
        let mut requests = Requests::new();
        for (node, connection) in round.connections.iter().enumerate() {
            let (connection, renewals) = (Arc::clone(connection), Arc::clone(&renewals));
            requests.add(
                node,
                Box::pin(async move {
                    // Wait for the connection, in the background if need be, so that a node that
                    // comes back gets the lock with the next renewal.
                    let channel = connection.reach().await?;
                    let answers = connection.ask(channel.renew(&renewals)).await?;
                    Ok((channel, answers))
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
            answers: Vec::new(),
            failures,
            gone: Vec::new(),
            restores: Requests::new(),
        }
    }

    async fn collect(&mut self, mut decide: Decide<Vec<Renewed>>) {
        // A connect may take longer than a request. The caller waits for one node timeout at most,
        // and the connect then continues in the background.
        let mut overdue = pin!(sleep(self.round.connections[0].node.answers_within()));
        loop {
            let mut if_uncertain = None;
            // All are awaited together, so that a node that hangs holds up no other.
            select! {
                biased;
                Some(_) = self.restores.next() => continue,
                Some((node, answer)) = self.requests.next() => self.count(node, answer),
                () = &mut overdue, if decide.is_open() => if_uncertain = Some(Renewed::Unanswered),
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

    fn count(&mut self, node: usize, answer: BatchAnswer) {
        match answer {
            Ok((channel, answers)) => {
                for (index, answer) in answers.iter().enumerate() {
                    if *answer == Renewed::Gone {
                        self.gone.push((node, Arc::clone(&channel), index));
                    }
                }
                self.answers.push(Some(answers));
            }
            Err(error) => {
                self.failures.add(error);
                self.answers.push(None);
            }
        }
    }

    /// The verdict on each lock of the batch; `None` if it is not certain yet.
    fn verdicts(&self) -> Vec<Option<Renewed>> {
        let mut verdicts = Vec::with_capacity(self.renewals.len());
        for index in 0..self.renewals.len() {
            let mut answers = Vec::with_capacity(self.answers.len());
            for node in &self.answers {
                // A node that cannot tell counts as one that does not answer.
                let told = node.as_ref().map(|all| all[index]);
                answers.push(told.filter(|one| *one != Renewed::Unanswered));
            }
            verdicts.push(tally::renewed(self.round.connections.len(), &answers));
        }
        verdicts
    }

    /// The answer to the whole batch, once every lock has a verdict or `if_uncertain` stands in for it.
    fn outcome(
        &self,
        verdicts: &[Option<Renewed>],
        if_uncertain: Option<Renewed>,
    ) -> Option<StoreResult<Vec<Renewed>>> {
        let mut renewed = Vec::with_capacity(verdicts.len());
        for verdict in verdicts {
            renewed.push(verdict.or(if_uncertain)?);
        }
        let is_unanswered = renewed.iter().all(|verdict| *verdict == Renewed::Unanswered);
        Some(if is_unanswered { Err(self.failures.no_majority()) } else { Ok(renewed) })
    }

    /// Sets locks that more than half of the nodes confirmed on the nodes that have lost them. So a node that
    /// restarted without data, or got the lock too late, counts again from the next renewal on.
    fn restore(&mut self, verdicts: &[Option<Renewed>]) {
        let passed = self.round.quorum.now().since(self.begun_at);
        for (node, channel, index) in std::mem::take(&mut self.gone) {
            let Some(verdict) = verdicts[index] else {
                self.gone.push((node, channel, index));
                continue;
            };
            let Some(ballot) = self.ballots[index].as_ref().filter(|_| verdict.is_renewed()) else {
                continue;
            };
            // The restored value must not outlast the requested lease.
            let lease = self.renewals[index].lease.saturating_sub(passed);
            if lease < SHORTEST_RESTORED_LEASE {
                continue;
            }
            ballot.state().found_gone(node, self.begun_at);
            // After a release the ballot is over, and this sets nothing.
            let Some(set) = SetRequest::begin(&self.round.quorum, ballot, node, lease) else {
                continue;
            };
            let owner = Arc::clone(&ballot.lock.owner);
            let request = send(channel, ballot.lock.clone(), lease, Ask::Acquire);
            let request = self.round.connections[node].ask(request);
            self.restores.add(
                node,
                Box::pin(async move {
                    // A failed request may have taken effect. Dropping `set` records that.
                    let answer = request.await?;
                    set.answered(!matches!(answer, Answer::HeldBy(holder) if holder != owner));
                    Ok(())
                }),
            );
        }
    }
}

const SHORTEST_RESTORED_LEASE: Duration = Duration::from_millis(1);
