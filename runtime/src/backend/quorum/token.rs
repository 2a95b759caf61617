//! One fencing token from the counters of several nodes.
//!
//! Each node issues a token of its own, and the highest one counts. Before it is handed out, a
//! majority of the nodes raise their counters to it. Any later majority includes one of these
//! nodes, and so yields a higher token.

use super::failures::Failures;
use super::requests::{Decide, Requests, return_early};
use super::round::Round;
use super::tally::majority;
use crate::backend::{
    BoxFuture, Issued, Lock, NodeChannel, StoreErrorKind, StoreResult, contender_of,
};

/// Issues a token for a lock that the owner holds.
pub(super) fn issue(round: Round, lock: Lock) -> BoxFuture<StoreResult<Issued>> {
    return_early(move |mut decide: Decide<Issued>| async move {
        let ballot = round.quorum.ballots().live(&lock);
        let at_nodes = ballot.map_or(lock, |ballot| ballot.lock.clone());
        let mut issuing =
            TokenRound::begin(&round, &at_nodes, |channel| channel.issue_token(&at_nodes, None));
        decide.decide(match issuing.outcome().await {
            Ok(Issued::Token(highest)) => raise_counters(&round, &at_nodes, highest).await,
            other => other,
        });
        while issuing.requests.next().await.is_some() {}
    })
}

/// Raises the counters of a majority of the nodes to `token`, so that no later token is lower.
pub(super) async fn raise_counters(
    round: &Round,
    at_nodes: &Lock,
    token: u64,
) -> StoreResult<Issued> {
    let mut raising = TokenRound::begin(round, at_nodes, |channel| channel.raise(at_nodes, token));
    // A node that answers late may still raise its counter, which does no harm.
    match raising.outcome().await {
        Ok(Issued::Token(_)) => Ok(Issued::Token(token)),
        other => other,
    }
}

/// A round of `issue_token` or `raise` requests.
struct TokenRound {
    nodes: usize,
    requests: Requests<StoreResult<Issued>>,
    failures: Failures,
}

impl TokenRound {
    fn begin(
        round: &Round,
        lock: &Lock,
        request: impl Fn(&dyn NodeChannel) -> BoxFuture<StoreResult<Issued>>,
    ) -> Self {
        let nodes = round.connections.len();
        let mut failures = Failures::new(nodes);
        Self { nodes, requests: round.ask_all(&lock.key, &mut failures, request), failures }
    }

    /// Reads replies until the outcome is certain. If a majority replies with tokens, the outcome
    /// is the highest of them.
    async fn outcome(&mut self) -> StoreResult<Issued> {
        let majority = majority(self.nodes);
        let (mut tokens, mut highest) = (0, 0);
        // How many nodes deny that the owner holds the lock, and the first holder that they name.
        let (mut denials, mut denial) = (0, Issued::Gone);
        while tokens < majority {
            if denials + majority > self.nodes {
                return Ok(denial);
            }
            match self.requests.next().await {
                Some((_, Ok(Issued::Token(token)))) => {
                    tokens += 1;
                    highest = token.max(highest);
                }
                Some((_, Ok(other))) => {
                    denials += 1;
                    if let (Issued::Gone, Issued::HeldBy(holder)) = (&denial, &other) {
                        denial = Issued::HeldBy(contender_of(holder).into());
                    }
                }
                Some((_, Err(error))) => self.failures.add(error),
                None if denials == 0 => return Err(self.failures.no_majority()),
                None => return Err(self.failures.error(StoreErrorKind::Unavailable)),
            }
        }
        Ok(Issued::Token(highest))
    }
}
