//! A model of three sentinels and three servers. Nothing in it depends on the client.

/// What can happen. Sentinels and servers are numbered from 0 to 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// A sentinel promotes a server, and its peers hear of that. The former primary still serves.
    Failover {
        leader: usize,
        to: usize,
    },
    /// The same, but only the leader knows of it yet.
    Promotion {
        leader: usize,
        to: usize,
    },
    /// The *connected* sentinels, which are not cut from their peers, adopt the latest epoch among them.
    Gossip,
    /// Former primaries become replicas.
    Demotion,
    CutFromPeers(usize),
    RejoinPeers,
    CutFromClient(usize),
    RejoinClient,
    /// One of the client's two connections ends.
    Disconnect(usize),
    /// A new client takes the place of the old one.
    RestartClient,
    RestartWithState(usize),
    /// The sentinel returns at epoch 0, with the right primary unless it is cut from its peers.
    RestartWithoutState(usize),
    /// The sentinel returns at epoch 0, with the first primary, which its configuration template names.
    RestartFromTemplate(usize),
    /// The connected sentinels return at epoch 0.
    RestartAllWithoutState,
    /// All servers and sentinels restart, with this primary.
    Rebuild(usize),
    /// An operator promotes this server, and sends `SENTINEL REMOVE` and `MONITOR` to the connected sentinels.
    Remonitor(usize),
}

/// What a sentinel answers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answer {
    pub(super) server: usize,
    pub(super) epoch: u64,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) answers: [Answer; 3],
    /// Each sentinel's `current-epoch`, from which the next failover gets its number.
    current_epochs: [u64; 3],
    /// The true primary.
    pub(super) primary: usize,
    /// Whether each server acts as a primary.
    pub(super) serves: [bool; 3],
    cut_from_peers: Option<usize>,
    pub(super) reaches_client: [bool; 3],
}

impl Event {
    /// All events. Those that heal or reconnect are repeated, so that a random history has enough of them.
    pub(super) fn all() -> Vec<Self> {
        let mut all =
            [Self::Gossip, Self::Demotion, Self::RejoinPeers, Self::RejoinClient].repeat(3);
        all.extend(
            [
                Self::Disconnect(0),
                Self::Disconnect(1),
                Self::RestartClient,
                Self::RestartAllWithoutState,
            ]
            .repeat(2),
        );
        for it in 0..3 {
            all.extend([
                Self::CutFromPeers(it),
                Self::CutFromClient(it),
                Self::RestartWithState(it),
            ]);
            all.extend([Self::RestartWithoutState(it), Self::RestartFromTemplate(it)]);
            all.extend([Self::Rebuild(it), Self::Remonitor(it)]);
            for to in 0..3 {
                all.extend([Self::Failover { leader: it, to }, Self::Promotion { leader: it, to }]);
            }
        }
        all
    }

    pub(super) fn loses_state(self) -> bool {
        matches!(
            self,
            Self::RestartWithoutState(_)
                | Self::RestartFromTemplate(_)
                | Self::RestartAllWithoutState
                | Self::Rebuild(_)
                | Self::Remonitor(_)
        )
    }
}

impl World {
    /// All sentinels agree on `primary`.
    pub(super) fn new(primary: usize, epoch: u64) -> Self {
        Self {
            answers: [Answer { server: primary, epoch }; 3],
            current_epochs: [epoch; 3],
            primary,
            serves: [0, 1, 2].map(|server| server == primary),
            cut_from_peers: None,
            reaches_client: [true; 3],
        }
    }

    /// `None` if `event` is impossible, or if the sentinels themselves would lose track of the primary.
    pub(super) fn after(&self, event: Event) -> Option<Self> {
        let mut next = self.clone();
        match event {
            Event::Failover { leader, to } => {
                next.promote(leader, to)?;
                next.gossip();
            }
            Event::Promotion { leader, to } => next.promote(leader, to)?,
            Event::Gossip => next.gossip(),
            Event::Demotion => {
                next.gossip();
                next.serves = [0, 1, 2].map(|server| server == next.primary);
            }
            Event::CutFromPeers(_) if self.cut_from_peers.is_some() => return None,
            Event::CutFromPeers(sentinel) => next.cut_from_peers = Some(sentinel),
            Event::RejoinPeers => {
                next.cut_from_peers.take()?;
                next.gossip();
                // The returning sentinel may have the latest epoch, if the others have lost theirs.
                let server = next.newest().server;
                if next.serves[server] {
                    next.primary = server;
                }
            }
            Event::CutFromClient(sentinel) => next.reaches_client[sentinel] = false,
            Event::RejoinClient => next.reaches_client = [true; 3],
            Event::Disconnect(_) | Event::RestartClient | Event::RestartWithState(_) => {}
            Event::RestartWithoutState(sentinel) if self.cut_from_peers == Some(sentinel) => {
                next.reset(sentinel, self.answers[sentinel].server);
            }
            Event::RestartWithoutState(sentinel) => next.reset(sentinel, self.primary),
            Event::RestartFromTemplate(sentinel) => next.reset(sentinel, 0),
            Event::RestartAllWithoutState => {
                self.connected().for_each(|it| next.reset(it, self.primary));
            }
            Event::Rebuild(primary) => {
                next = Self { reaches_client: self.reaches_client, ..Self::new(primary, 0) }
            }
            Event::Remonitor(server) => {
                (next.primary, next.serves[server]) = (server, true);
                self.connected().for_each(|it| next.answers[it] = Answer { server, epoch: 0 });
            }
        }
        next.at_rest().has_quorum().then_some(next)
    }

    /// The world once the connected sentinels have heard from each other, and the client reaches all three.
    pub(super) fn at_rest(&self) -> Self {
        let mut later = Self { reaches_client: [true; 3], ..self.clone() };
        later.gossip();
        later
    }

    /// Whether a connected sentinel has yet to hear of a failover from its peers.
    pub(super) fn is_gossiping(&self) -> bool {
        let newest = self.newest();
        let is_behind =
            |answer: Answer| answer.epoch < newest.epoch && answer.server != self.primary;
        self.connected().any(|it| is_behind(self.answers[it]))
    }

    /// Whether `event` ends the client's connection to `sentinel`.
    pub(super) fn restarts(&self, sentinel: usize, event: Event) -> bool {
        match event {
            Event::RestartWithState(it)
            | Event::RestartWithoutState(it)
            | Event::RestartFromTemplate(it) => it == sentinel,
            Event::RestartAllWithoutState => self.cut_from_peers != Some(sentinel),
            Event::Rebuild(_) => true,
            _ => false,
        }
    }

    fn promote(&mut self, leader: usize, to: usize) -> Option<()> {
        let may_lead =
            self.cut_from_peers != Some(leader) && self.answers[leader].server == self.primary;
        if !may_lead || !self.has_quorum() || self.serves[to] {
            return None;
        }
        let epoch = self.current_epoch() + 1;
        self.connected().for_each(|it| self.current_epochs[it] = epoch);
        self.answers[leader] = Answer { server: to, epoch };
        (self.primary, self.serves[to]) = (to, true);
        Some(())
    }

    fn gossip(&mut self) {
        let (newest, current_epoch) = (self.newest(), self.current_epoch());
        for sentinel in self.connected() {
            self.current_epochs[sentinel] = current_epoch;
            if self.answers[sentinel].epoch < newest.epoch {
                self.answers[sentinel] = newest;
            }
        }
    }

    fn reset(&mut self, sentinel: usize, server: usize) {
        self.answers[sentinel] = Answer { server, epoch: 0 };
        self.current_epochs[sentinel] = 0;
    }

    /// Whether two connected sentinels name the true primary.
    fn has_quorum(&self) -> bool {
        self.connected().filter(|it| self.answers[*it].server == self.primary).count() >= 2
    }

    fn newest(&self) -> Answer {
        let answers = self.connected().map(|it| self.answers[it]);
        answers.max_by_key(|it| (it.epoch, it.server == self.primary)).unwrap()
    }

    fn current_epoch(&self) -> u64 {
        self.connected().map(|it| self.current_epochs[it]).max().unwrap()
    }

    /// The sentinels that reach each other.
    fn connected(&self) -> impl Iterator<Item = usize> + use<> {
        let cut = self.cut_from_peers;
        (0..3).filter(move |it| Some(*it) != cut)
    }
}
