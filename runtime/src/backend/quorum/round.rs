//! The state shared by all requests to a quorum: its nodes, and the ballots of its owners.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::ballot::Ballots;
use super::connection::NodeConnection;
use super::failures::Failures;
use super::node::Node;
use super::race::Race;
use super::requests::{Requests, return_early};
use super::tally::majority;
use crate::backend::{BoxFuture, DriverHome, Events, NodeChannel, StoreResult};
use crate::util::clock::{Clock, Timestamp};
use crate::util::mutex::{Mutex, MutexGuard};

/// The state shared by all channels of a client.
pub(super) struct Quorum {
    pub(super) nodes: Vec<Arc<Node>>,
    pub(super) clock: Clock,
    pub(super) driver_home: DriverHome,
    ballots: Mutex<Ballots>,
}

/// One request to the quorum: it goes to every node, by the connections of the channel on which it was
/// made.
pub(super) struct Round {
    pub(super) quorum: Arc<Quorum>,
    pub(super) connections: Vec<Arc<NodeConnection>>,
}

impl Round {
    /// Prepares `request` for every connected node. The other nodes are added to `failures`.
    pub(super) fn ask_all<T: 'static>(
        &self,
        key: &Arc<str>,
        failures: &mut Failures,
        request: impl Fn(&dyn NodeChannel) -> BoxFuture<StoreResult<T>>,
    ) -> Requests<StoreResult<T>> {
        let (mut requests, race) = (Requests::new(), self.quorum.race());
        for (node, connection) in self.connections.iter().enumerate() {
            match connection.channel_or_open() {
                Some(channel) => requests.add(node, race.run(connection, key, request(&*channel))),
                None => failures.add(connection.node.down()),
            }
        }
        requests
    }
}

impl Quorum {
    pub(super) fn new(nodes: Vec<Arc<Node>>, clock: Clock, driver_home: DriverHome) -> Self {
        let ballots = Mutex::new(Ballots::new(nodes.len()));
        Self { nodes, clock, driver_home, ballots }
    }

    /// Creates the connections of a new channel, one for each node. With `events` they are
    /// listening connections; without, those that the calling runtime has now.
    pub(super) fn connections(
        &self,
        events: Option<&Weak<dyn Events>>,
    ) -> Vec<Arc<NodeConnection>> {
        let connection = |node| match events {
            Some(events) => NodeConnection::listening(node, Weak::clone(events)),
            None => NodeConnection::current(node),
        };
        self.nodes.iter().map(connection).collect()
    }

    /// Opens `connections`, one to each node. Fails as soon as a majority is impossible. Once a
    /// majority is open, waits up to `GRACE` for the rest, which then continue in the background.
    pub(super) fn connect(
        &self,
        connections: &[Arc<NodeConnection>],
    ) -> BoxFuture<StoreResult<()>> {
        let (nodes, majority) = (connections.len(), self.majority());
        let mut requests = Requests::new();
        for (node, connection) in connections.iter().enumerate() {
            let connection = Arc::clone(connection);
            requests.add(node, Box::pin(async move { connection.reach().await.map(drop) }));
        }
        return_early(move |mut decide| async move {
            let (mut open, mut failures) = (0, Failures::new(nodes));
            while open < majority {
                match requests.next().await {
                    Some((_, Ok(()))) => open += 1,
                    Some((_, Err(error))) => failures.add(error),
                    None => return decide.decide(Err(failures.no_majority())),
                }
                if failures.count() + majority > nodes {
                    decide.decide(Err(failures.no_majority()));
                }
            }
            let rest = async { while requests.next().await.is_some() {} };
            // A lock that is taken on all nodes from the start survives the loss of more of them.
            let rest_is_open = tokio::time::timeout(GRACE, rest).await.is_ok();
            decide.decide(Ok(()));
            while !rest_is_open && requests.next().await.is_some() {}
        })
    }

    /// How many nodes are more than half.
    pub(super) fn majority(&self) -> usize {
        majority(self.nodes.len())
    }

    pub(super) fn race(&self) -> Arc<Race> {
        Race::new(self.clock, self.majority())
    }

    /// The time in which a majority of `connections` has replied.
    pub(super) fn silent_for(&self, connections: &[Arc<NodeConnection>], key: &str) -> Duration {
        let mut times: Vec<_> = connections.iter().map(|it| it.silent_for(key)).collect();
        *times.select_nth_unstable(self.majority() - 1).1
    }

    pub(super) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    pub(super) fn ballots(&self) -> MutexGuard<'_, Ballots> {
        self.ballots.lock()
    }
}

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Quorum").field("nodes", &self.nodes.len()).finish_non_exhaustive()
    }
}

/// How long the first request of a runtime waits for the nodes that are not needed.
const GRACE: Duration = Duration::from_millis(20);
