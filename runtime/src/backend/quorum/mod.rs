//! One lock over several independent stores, of which more than half must agree.
//!
//! This is [Redlock](https://redis.io/topics/distlock), with the departures that are listed below. It
//! shares Redlock's assumption that no node gives up a lock early, by a jump of its clock or by a
//! restart without its data.
//!
//! A [`round`] sends one request to all nodes concurrently. Each round that takes a lock writes a
//! value of its own ([`ballot`]). A round returns as soon as its outcome is certain ([`tally`]),
//! and the remaining replies are read in the background ([`requests`]).
//!
//! A node that is down is skipped, and reconnected in the background ([`connection`]). A value that
//! may remain on a node that did not reply is deleted later ([`owed_deletes`]).
//!
//! No release grants the lock to a waiter here, since two nodes could choose different waiters. A release
//! deletes the lock on all nodes. Once that round is decided, the release wakes the contender at the
//! head of one node's queue, which then tries like any other caller.
//!
//! # Departures from Redlock
//!
//! * **Waiters are woken.** Redlock retries after a random delay. Here a contender queues on the nodes,
//!   and backs off at random when no owner has a majority.
//! * **A failed delete is retried.** Redlock leaves that value to expire.
//! * **A renewal restores the lock** on nodes that have lost it, once a majority has confirmed it
//!   ([`renew`]). Redlock extends only the keys that still exist.
//! * **Only `max_hold` limits renewals**, and it is not set by default. Redlock advises a limit.
//! * **There are fencing tokens** ([`token`]). Redlock has none.
//! * **A hold begins only with at least half of its lease left**, as on every store with leases. Redlock
//!   accepts any time that is left.
//! * **A node's timeout counts silence** ([`race`]), and derives from `response_timeout`. Redlock limits
//!   the whole request, by a fraction of the lease.

use std::sync::{Arc, Weak};
use std::time::Duration;

use self::channel::QuorumChannel;
use self::node::Node;
use self::round::Quorum;
use super::{
    Backend, BoxFuture, Capabilities, Channel, DriverHome, Events, StoreResult, StoreWarning,
};
use crate::util::clock::Clock;

mod ballot;
mod channel;
mod connection;
mod failures;
mod inspect;
mod node;
mod owed_deletes;
mod race;
mod release;
mod renew;
mod request_guards;
mod requests;
mod round;
mod take;
mod take_request;
mod tally;
#[cfg(test)]
mod tests;
mod token;

/// A quorum as one client sees it.
#[derive(Debug)]
pub(crate) struct QuorumBackend(Arc<Quorum>);

impl QuorumBackend {
    /// A quorum of `nodes`, each of which has `timeout` for an answer.
    pub(crate) fn new(nodes: Vec<Arc<dyn Backend>>, timeout: Duration) -> Self {
        let remote = nodes.iter().find(|node| node.driver_home() == DriverHome::OwnThread);
        let (clock, driver_home) = match (remote, nodes.first()) {
            (Some(remote), _) => (remote.clock(), DriverHome::OwnThread),
            (None, Some(first)) => (first.clock(), DriverHome::Caller),
            (None, None) => (Clock::tokio(), DriverHome::Caller),
        };
        let node = |(index, backend)| Arc::new(Node::new(index, backend, clock, timeout));
        let nodes = nodes.into_iter().enumerate().map(node).collect();
        Self(Arc::new(Quorum::new(nodes, clock, driver_home)))
    }

    fn open_with(
        &self,
        events: Option<Weak<dyn Events>>,
    ) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        let quorum = Arc::clone(&self.0);
        Box::pin(async move {
            let connections = quorum.connections(events.as_ref());
            quorum.connect(&connections).await?;
            Ok(Arc::new(QuorumChannel::new(&quorum, connections)) as Arc<dyn Channel>)
        })
    }
}

impl Backend for QuorumBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            shared: Err("a quorum does not support read locks or semaphores, because its nodes \
                         together could exceed the limit or starve an exclusive waiter: use one \
                         server, Sentinel or a cluster"),
            batches_releases: true,
            answers_in_order: true,
            min_hold: Ok(()),
            detach: Ok(()),
            admin: Err(
                "a quorum does not support this, because its nodes may see requests in different \
                 orders and give the lock to two owners: use one server, Sentinel or a cluster",
            ),
            has_queue: true,
            ..Capabilities::NONE
        }
    }

    fn clock(&self) -> Clock {
        self.0.clock
    }

    fn driver_home(&self) -> DriverHome {
        self.0.driver_home
    }

    fn channel(&self) -> Option<Arc<dyn Channel>> {
        let channel = QuorumChannel::new(&self.0, self.0.connections(None));
        channel.is_open().then(|| Arc::new(channel) as Arc<dyn Channel>)
    }

    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        self.open_with(None)
    }

    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>> {
        self.open_with(Some(events))
    }

    fn take_warnings(&self) -> Vec<StoreWarning> {
        self.0.nodes.iter().flat_map(|node| node.backend.take_warnings()).collect()
    }
}
