//! A client with two connections in the modelled world. It uses the real rule, as `find.rs` and
//! `watch.rs` do.

use std::sync::LazyLock;
use std::time::Duration;

use super::world::{Answer, Event, World};
use crate::backend::Lock;
use crate::backend::redis::sentinel::ask::Report;
use crate::backend::redis::sentinel::known::KnownPrimary;
use crate::backend::redis::sentinel::service::Primary;
use crate::backend::redis::sentinel::tally::Tally;
use crate::backend::redis::sentinel::{RecentReleases, Sentinels, read_url};
use crate::backend::toolkit::url::StoreUrl;
use crate::util::clock::Timestamp;

pub(super) struct Client {
    known: KnownPrimary,
    releases: RecentReleases,
    connections: [Option<Connection>; 2],
    now: Timestamp,
    /// Whether it has been connected to the true primary since that became the primary.
    has_reached_primary: bool,
    /// Whether it has ever connected to a deposed primary after reaching the true one.
    pub(super) has_gone_back: bool,
}

#[derive(Clone, Copy)]
struct Connection {
    server: usize,
    generation: u64,
}

impl Client {
    pub(super) fn new() -> Self {
        Self {
            known: KnownPrimary::new(3),
            releases: RecentReleases::default(),
            connections: [None; 2],
            now: Timestamp::ZERO,
            has_reached_primary: false,
            has_gone_back: false,
        }
    }

    pub(super) fn let_six_seconds_pass(&mut self) {
        self.now = self.now + Duration::from_secs(6);
    }

    /// Ends the connections that `event` has broken.
    pub(super) fn undergo(&mut self, event: Event, before: &World, after: &World) {
        if event == Event::RestartClient {
            *self = Self { has_gone_back: self.has_gone_back, ..Self::new() };
        }
        for (index, connection) in self.connections.iter_mut().enumerate() {
            let is_cut = event == Event::Disconnect(index) || matches!(event, Event::Rebuild(_));
            connection.take_if(|it| is_cut || !after.serves[it.server]);
        }
        for sentinel in (0..3).filter(|it| after.restarts(*it, event)) {
            self.known.forget(sentinel);
        }
        if after.primary != before.primary {
            self.has_reached_primary =
                self.connections.iter().flatten().any(|it| it.server == after.primary);
        }
    }

    /// Polls the sentinels in turn from `first` on, `polls` times in all, and reconnects in between.
    pub(super) fn run(&mut self, world: &World, first: usize, polls: usize) {
        self.connect(world, first);
        for sentinel in (first..first + polls).map(|it| it % 3) {
            // The watch runs only while a connection is open.
            if self.connections.iter().any(Option::is_some) {
                self.poll(world, sentinel);
            }
            self.connect(world, first);
        }
    }

    pub(super) fn is_on(&self, server: usize) -> bool {
        self.connections.iter().all(|it| it.is_some_and(|it| it.server == server))
    }

    pub(super) fn trusts_replies_to_releases(&self) -> bool {
        self.connections.iter().flatten().all(|connection| {
            let lock = Lock::new("key".into(), "owner".into());
            self.releases.add(connection.generation, lock, Duration::ZERO)
        })
    }

    fn poll(&mut self, world: &World, sentinel: usize) {
        if !world.reaches_client[sentinel] {
            return self.known.forget(sentinel);
        }
        let answer = as_primary(world.answers[sentinel]);
        let (_, generation) = self.known.hear(sentinel, answer, self.now).unwrap();
        for connection in &mut self.connections {
            connection.take_if(|it| it.generation < generation);
        }
    }

    /// Opens the missing connections. The sentinels answer in turn, from `first` on.
    fn connect(&mut self, world: &World, first: usize) {
        for index in 0..self.connections.len() {
            if self.connections[index].is_none()
                && let Some(connection) =
                    self.find(world, first).filter(|it| world.serves[it.server])
            {
                self.connections[index] = Some(connection);
                self.releases.take_before(connection.generation);
                let is_right = connection.server == world.primary;
                self.has_gone_back |= self.has_reached_primary && !is_right;
                self.has_reached_primary |= is_right;
            }
        }
    }

    fn find(&mut self, world: &World, first: usize) -> Option<Connection> {
        let mut tally = Tally::new(self.known.clone());
        for sentinel in (first..first + 3).map(|it| it % 3) {
            if world.reaches_client[sentinel] && !tally.is_complete() {
                tally.add(Report::Primary(as_primary(world.answers[sentinel])));
            }
        }
        let (primary, generation) = self.known.found(tally.primary(&SENTINELS).ok()?, self.now);
        Some(Connection { server: primary.port.into(), generation })
    }
}

/// The port stands for the server.
fn as_primary(answer: Answer) -> Primary {
    Primary { host: String::new(), port: answer.server as u16, epoch: answer.epoch }
}

static SENTINELS: LazyLock<Sentinels> = LazyLock::new(|| {
    read_url(&mut StoreUrl::parse("redis-sentinel://s0,s1,s2/orders").unwrap()).unwrap()
});
