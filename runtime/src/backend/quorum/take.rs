//! Rounds that take a lock: for a single try, for a contender, and with a fencing token.

use std::sync::Arc;
use std::time::Duration;

use super::ballot::Ballot;
use super::connection::NodeConnection;
use super::failures::Failures;
use super::race::Race;
use super::request_guards::{DeleteRequest, SetRequest};
use super::requests::{Decide, Requests, return_early};
use super::round::{Quorum, Round};
use super::take_request::{TakeReply, TakeRequest};
use super::tally::{Verdict, Vote, Votes, had_by_majority};
use super::token::raise_counters;
use crate::backend::{
    Acquired, BoxFuture, Contended, Freed, Holder, Issued, Lock, NodeChannel, StoreError,
    StoreErrorKind, StoreResult, contender_of,
};
use crate::util::backoff::{self, Chance};

/// What the caller does after a lost round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfRefused {
    /// It leaves the work to the holder, so it must know whether there is one.
    Leaves,
    /// It asks again, so a slow node need not delay it.
    Waits,
}

/// Tries the lock once; leaves no trace if it is not ours.
pub(super) fn acquire(
    round: Round,
    lock: Lock,
    lease: Duration,
    caller: IfRefused,
) -> BoxFuture<StoreResult<Acquired>> {
    return_early(move |mut decide| async move {
        let mut taking = Taking::begin(&round, &lock, lease, TakeRequest::Acquire);
        let outcome = match taking.verdict().await {
            Verdict::Granted => Ok(Acquired::Granted),
            Verdict::Mine => Ok(Acquired::HeldBy(lock.owner)),
            Verdict::HeldBy { .. } => taking.lose(caller).await.map(Acquired::HeldBy),
            Verdict::Failed(kind) => Err(taking.fail(kind)),
        };
        decide.decide(outcome);
        taking.finish().await;
    })
}

/// Tries the lock, and takes a place in the queue of each node on which another owner holds it.
pub(super) fn contend(
    round: Round,
    lock: Lock,
    lease: Duration,
    keep: Duration,
) -> BoxFuture<StoreResult<Contended>> {
    return_early(move |mut decide: Decide<Contended>| async move {
        let mut taking = Taking::begin(&round, &lock, lease, TakeRequest::Contend { keep });
        let outcome = match taking.verdict().await {
            Verdict::Granted => Ok(Contended::Granted),
            Verdict::Mine => Ok(Contended::Mine),
            Verdict::HeldBy { owner, has_majority } => {
                let splits = round.quorum.ballots().lost(&lock, !has_majority);
                let remaining = match taking.places.last_majority(&owner, &round.quorum) {
                    Some(remaining) if has_majority => remaining,
                    // Split vote: no owner has a majority. All contenders release their nodes and
                    // retry after random pauses.
                    _ => backoff::pause(splits, FIRST_PAUSE, LONGEST_PAUSE, Chance::roll()),
                };
                let ahead = taking.places.ahead;
                taking.give_up_but_wait();
                Ok(Contended::Queued { holder: owner, remaining, ahead })
            }
            Verdict::Failed(kind) => {
                taking.give_up_but_wait();
                Err(taking.failures.error(kind))
            }
        };
        let waits_no_more = matches!(outcome, Ok(Contended::Granted | Contended::Mine));
        taking.left_queues = waits_no_more.then_some(keep);
        decide.decide(outcome);
        taking.finish().await;
    })
}

/// Takes the lock with a fencing token.
pub(super) fn with_token(
    round: Round,
    lock: Lock,
    lease: Duration,
    caller: IfRefused,
) -> BoxFuture<StoreResult<Issued>> {
    return_early(move |mut decide: Decide<Issued>| async move {
        let mut taking = Taking::begin(&round, &lock, lease, TakeRequest::IssueToken);
        let outcome = match taking.verdict().await {
            Verdict::Granted | Verdict::Mine => match taking.highest_token {
                Some(token) => raise_counters(&round, &taking.ballot.lock, token).await,
                None => Ok(Issued::Gone),
            },
            Verdict::HeldBy { .. } => taking.lose(caller).await.map(Issued::HeldBy),
            Verdict::Failed(kind) => Err(taking.fail(kind)),
        };
        decide.decide(outcome);
        taking.finish().await;
    })
}

/// A request to one node that has ended.
struct Ended {
    guard: SetRequest,
    channel: Arc<dyn NodeChannel>,
    reply: StoreResult<TakeReply>,
}

/// What a contender learned from the nodes on which it was queued.
#[derive(Default)]
struct Places {
    /// The holder on each of these nodes.
    holders: Vec<Holder>,
    /// The lowest number of contenders ahead of this one in any queue.
    ahead: usize,
}

impl Places {
    /// The time until the holder's lease has ended on so many nodes that it has no majority.
    fn last_majority(&self, owner: &Arc<str>, quorum: &Quorum) -> Option<Duration> {
        let of_owner = self.holders.iter().filter(|holder| holder.owner == *owner);
        had_by_majority(quorum.nodes.len(), of_owner.map(|holder| holder.remaining).collect())
    }

    fn add(&mut self, holder: &str, remaining: Duration, ahead: usize) {
        self.ahead = if self.holders.is_empty() { ahead } else { self.ahead.min(ahead) };
        self.holders.push(Holder { owner: contender_of(holder).into(), remaining });
    }
}

/// A round that is trying to take a lock.
struct Taking {
    quorum: Arc<Quorum>,
    connections: Vec<Arc<NodeConnection>>,
    owner: Lock,
    ballot: Arc<Ballot>,
    requests: Requests<Ended>,
    race: Arc<Race>,
    votes: Votes,
    failures: Failures,
    /// The nodes that have the value, each with the channel that set it.
    set_on: Vec<(usize, Arc<dyn NodeChannel>)>,
    /// The nodes that did not reply, and may have the value anyway.
    silent: Vec<usize>,
    places: Places,
    queued_at: Vec<usize>,
    /// Set once the contender has the lock and must leave the queues: how long its places last.
    left_queues: Option<Duration>,
    highest_token: Option<u64>,
    /// Whether the round is lost, so that its value must be deleted from the nodes.
    given_up: bool,
    deletes: Requests<StoreResult<Freed>>,
}

impl Taking {
    /// Prepares a request for each node. The first poll of `verdict` sends them.
    fn begin(round: &Round, lock: &Lock, lease: Duration, request: TakeRequest) -> Self {
        let Round { quorum, connections } = round;
        let now = quorum.now();
        let ballot = {
            let mut ballots = quorum.ballots();
            let ballot = ballots.begin(lock, now + lease, now);
            if let TakeRequest::Contend { keep } = request {
                ballots.queues(lock, keep, now);
            }
            ballot
        };
        let mut taking = Self {
            quorum: Arc::clone(quorum),
            connections: connections.clone(),
            owner: lock.clone(),
            ballot,
            requests: Requests::new(),
            race: quorum.race(),
            votes: Votes::new(connections.len()),
            failures: Failures::new(connections.len()),
            set_on: Vec::new(),
            silent: Vec::new(),
            places: Places::default(),
            queued_at: Vec::new(),
            left_queues: None,
            highest_token: None,
            given_up: false,
            deletes: Requests::new(),
        };
        for node in 0..connections.len() {
            taking.add_request(node, lease, request);
        }
        taking
    }

    fn add_request(&mut self, node: usize, lease: Duration, request: TakeRequest) {
        let connection = &self.connections[node];
        let channel = connection.channel_or_open();
        let guard = channel
            .as_ref()
            .and_then(|_| SetRequest::begin(&self.quorum, &self.ballot, node, lease));
        let (Some(channel), Some(guard)) = (channel, guard) else {
            let down = connection.node.down();
            self.votes.add(Vote::Failed(down.kind));
            self.failures.add(down);
            return;
        };
        let reply = request.send(Arc::clone(&channel), self.ballot.lock.clone(), lease);
        let reply = self.race.run(connection, &self.owner.key, reply);
        self.requests.add(node, Box::pin(async { Ended { reply: reply.await, guard, channel } }));
    }

    /// Reads replies until the outcome is certain.
    async fn verdict(&mut self) -> Verdict {
        loop {
            if let Some(verdict) = self.votes.verdict() {
                return verdict;
            }
            // All nodes are either asked or have failed, and so the last vote brings a verdict.
            let Some((node, ended)) = self.requests.next().await else {
                return Verdict::Failed(StoreErrorKind::Unavailable);
            };
            self.count(node, ended);
        }
    }

    fn fail(&mut self, kind: StoreErrorKind) -> StoreError {
        self.give_up();
        self.failures.error(kind)
    }

    /// Gives up a lost round, and returns the holder. Fails if nobody has a majority: each of those
    /// who have split the nodes would otherwise leave the work to another.
    async fn lose(&mut self, caller: IfRefused) -> StoreResult<Arc<str>> {
        while caller == IfRefused::Leaves
            && self.votes.is_split().is_none()
            && let Some((node, ended)) = self.requests.next().await
        {
            self.count(node, ended);
        }
        self.give_up();
        let holder = self.votes.largest_holder().filter(|_| self.votes.is_split() != Some(true));
        holder.map(|(owner, _)| owner).ok_or_else(|| StoreError {
            is_split: true,
            ..StoreError::transient(
                "no caller was granted the lock by a majority of the quorum's nodes",
            )
        })
    }

    fn count(&mut self, node: usize, Ended { guard, channel, reply }: Ended) {
        let vote = match reply {
            Ok(reply) => {
                let is_set = matches!(reply, TakeReply::Granted { .. } | TakeReply::Mine);
                guard.answered(is_set);
                if is_set {
                    self.set_on.push((node, channel));
                    self.give_back();
                }
                match reply {
                    TakeReply::Granted { token } => {
                        self.highest_token = self.highest_token.max(token);
                        Vote::Granted
                    }
                    TakeReply::Mine => Vote::Mine,
                    TakeReply::HeldBy(holder) => self.held_by(&holder),
                    TakeReply::Queued { holder, remaining, ahead } => {
                        self.queued_at.push(node);
                        self.places.add(&holder, remaining, ahead);
                        self.held_by(&holder)
                    }
                }
            }
            Err(error) => {
                if error.kind == StoreErrorKind::Unavailable && !error.is_unsent {
                    drop(guard);
                    self.silent.push(node);
                    self.give_back();
                } else {
                    // The node rejected the request or never got it, so it did not set the value.
                    guard.answered(false);
                }
                let vote = Vote::Failed(error.kind);
                self.failures.add(error);
                vote
            }
        };
        self.votes.add(vote);
    }

    fn held_by(&self, holder: &str) -> Vote {
        if *holder == *self.ballot.lock.owner {
            return Vote::Mine;
        }
        match contender_of(holder) {
            // A leftover of this owner's earlier round, which is being deleted. The node cannot
            // vote in this round.
            contender if *contender == *self.owner.owner => {
                Vote::Failed(StoreErrorKind::Unavailable)
            }
            contender => Vote::HeldBy(contender.into()),
        }
    }

    /// The round is lost: whatever the nodes granted, or still will, is deleted, and the owner forgotten.
    fn give_up(&mut self) {
        self.give_up_but_wait();
        self.quorum.ballots().forget(&self.owner);
    }

    /// The round is lost, but the owner keeps its places in the queues and will try again.
    fn give_up_but_wait(&mut self) {
        self.ballot.state().end();
        self.given_up = true;
        self.give_back();
    }

    fn give_back(&mut self) {
        if !self.given_up {
            return;
        }
        while let Some(node) = self.silent.pop() {
            self.quorum.nodes[node].owe(Arc::clone(&self.ballot));
        }
        while let Some((node, channel)) = self.set_on.pop() {
            let delete = DeleteRequest::begin(&self.quorum, Arc::clone(&self.ballot), node);
            let request = self.connections[node]
                .with_timeout(&self.owner.key, channel.free(&self.ballot.lock));
            self.deletes.add(node, delete.track(request));
        }
    }

    /// Removes the contender from the queues of the nodes.
    fn leave_queues(&mut self, keep: Duration) {
        // A node that did not reply may have queued the contender anyway.
        while let Some(node) = self.queued_at.pop().or_else(|| self.silent.pop()) {
            let place = Ballot::of_place(&self.owner, self.connections.len(), keep);
            let delete = DeleteRequest::begin(&self.quorum, place, node);
            let connection = &self.connections[node];
            // Without a connection, dropping the guard schedules a retry.
            let Some(channel) = connection.channel() else { continue };
            self.deletes.add(
                node,
                delete.track(connection.with_timeout(&self.owner.key, channel.free(&self.owner))),
            );
        }
    }

    /// Reads the remaining replies. A late grant is kept, or deleted if the round is lost.
    async fn finish(&mut self) {
        loop {
            if let Some(keep) = self.left_queues {
                self.leave_queues(keep);
            }
            while self.deletes.next().await.is_some() {}
            let Some((node, ended)) = self.requests.next().await else { return };
            self.count(node, ended);
        }
    }
}

const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
