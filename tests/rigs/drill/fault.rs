//! The drill's faults and their schedule.

use std::fmt;
use std::time::Duration;

use crate::plan::{LEASE, Plan};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    /// A process is killed by SIGKILL and started again.
    Kill,
    /// A process is stopped by SIGSTOP for several leases.
    Freeze,
    /// Connections are closed.
    Cut,
    /// Connections are reset.
    Reset,
    /// Requests and replies come late.
    Delay,
    /// Traffic is discarded, and the affected connections stay dead.
    Blackhole,
    /// Traffic is held back and delivered later.
    Stall,
    /// New connections are refused.
    Refuse,
    /// Some commands are carried out, and their replies are lost.
    DropReplies,
    /// The server is stopped by SIGSTOP.
    Pause,
    /// The server ends, Redis by SIGKILL, and comes back with its data.
    Restart,
    /// One of several servers is killed, and comes back later.
    KillServer,
    /// One of several servers cannot reach the others.
    CutOffServer,
    /// `SENTINEL FAILOVER` or `CLUSTER FAILOVER`.
    Failover,
    /// `CLUSTER FAILOVER FORCE`.
    ForcedFailover,
    /// The slot of a lock moves to another primary.
    MoveSlot,
    /// Redis is killed and comes back empty.
    RestartEmpty,
    /// `FLUSHALL`.
    Flush,
    /// A lock's key is deleted by hand.
    Delete,
    /// A lock's key is overwritten by another program's lock.
    Overwrite,
    /// A lock's key is replaced by a list.
    Replace,
    /// `SCRIPT FLUSH`.
    ScriptFlush,
    /// `CLIENT KILL` for all clients.
    ClientKill,
    /// `CLIENT KILL` for all subscribers.
    SubscriberKill,
    /// The counters of the fencing tokens are deleted.
    LoseCounters,
    /// Connections that are briefly idle stop carrying traffic, but stay open.
    ForgetIdle,
    /// The host name of Redis leads to a replica.
    Replica,
    /// One of the two keys of a lock's queue is deleted.
    HalfQueue,
    /// The holder list of a shared or limited lock is deleted.
    LoseHolders,
    /// The workers' Redis user loses permissions that it needs.
    Rights,
    /// The wall clock of Redis is set back by an hour.
    ClockBack,
    /// The wall clock of Redis is set forward by less than half of the shortest lease.
    ClockForward,
    /// The wall clock of Redis is set forward by more than a lease, which ends all locks.
    ClockJump,
}

impl Kind {
    pub(crate) const OF_REDIS: &[Self] = &[
        Self::Kill,
        Self::Freeze,
        Self::Cut,
        Self::Reset,
        Self::Delay,
        Self::Blackhole,
        Self::Stall,
        Self::Refuse,
        Self::DropReplies,
        Self::Pause,
        Self::Restart,
        Self::RestartEmpty,
        Self::Flush,
        Self::Delete,
        Self::Overwrite,
        Self::Replace,
        Self::ScriptFlush,
        Self::ClientKill,
        Self::SubscriberKill,
        Self::LoseCounters,
        Self::ForgetIdle,
        Self::Replica,
        Self::HalfQueue,
        Self::LoseHolders,
        Self::Rights,
        Self::ClockBack,
        Self::ClockForward,
        Self::ClockJump,
    ];

    /// The fault with this name on the command line.
    pub(crate) fn named(word: &str) -> Option<Self> {
        let all = Self::OF_REDIS.iter().chain(&[
            Self::KillServer,
            Self::CutOffServer,
            Self::Failover,
            Self::ForcedFailover,
            Self::MoveSlot,
        ]);
        all.copied().find(|kind| kind.word() == word)
    }

    /// The fault's name on the command line.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Freeze => "freeze",
            Self::Cut => "cut",
            Self::Reset => "reset",
            Self::Delay => "delay",
            Self::Blackhole => "blackhole",
            Self::Stall => "stall",
            Self::Refuse => "refuse",
            Self::DropReplies => "drop-replies",
            Self::Pause => "pause",
            Self::Restart => "restart",
            Self::KillServer => "kill-server",
            Self::CutOffServer => "cut-off-server",
            Self::Failover => "failover",
            Self::ForcedFailover => "force-failover",
            Self::MoveSlot => "move-slot",
            Self::RestartEmpty => "restart-empty",
            Self::Flush => "flush",
            Self::Delete => "delete",
            Self::Overwrite => "overwrite",
            Self::Replace => "replace",
            Self::ScriptFlush => "script-flush",
            Self::ClientKill => "client-kill",
            Self::SubscriberKill => "subscriber-kill",
            Self::LoseCounters => "lose-counters",
            Self::ForgetIdle => "forget-idle",
            Self::Replica => "replica",
            Self::HalfQueue => "half-queue",
            Self::LoseHolders => "lose-holders",
            Self::Rights => "rights",
            Self::ClockBack => "clock-back",
            Self::ClockForward => "clock-forward",
            Self::ClockJump => "clock-jump",
        }
    }

    /// Whether the fault makes the store lose locks, so that two holders may overlap until the
    /// first notices.
    pub(crate) fn loses_locks(self) -> bool {
        let of_all = matches!(self, Self::RestartEmpty | Self::Flush | Self::ClockJump);
        of_all || self == Self::LoseHolders || self.is_by_hand()
    }

    /// Whether it needs a server whose clock can be set.
    pub(crate) fn is_of_the_clock(self) -> bool {
        matches!(self, Self::ClockBack | Self::ClockForward | Self::ClockJump)
    }

    /// Whether a lock's own key is changed by another program.
    pub(crate) fn is_by_hand(self) -> bool {
        matches!(self, Self::Delete | Self::Overwrite | Self::Replace)
    }

    /// Whether the fault hits worker processes (one or all) or their network.
    pub(crate) fn has_victims(self) -> bool {
        self.is_on_network() || matches!(self, Self::Kill | Self::Freeze)
    }

    /// Whether it concerns one key, and not all.
    pub(crate) fn is_of_one_key(self) -> bool {
        self.is_by_hand() || matches!(self, Self::HalfQueue | Self::LoseHolders | Self::MoveSlot)
    }

    pub(crate) fn is_on_network(self) -> bool {
        matches!(
            self,
            Self::Cut
                | Self::Reset
                | Self::Delay
                | Self::Blackhole
                | Self::Stall
                | Self::Refuse
                | Self::DropReplies
                | Self::ForgetIdle
                | Self::Replica
        )
    }

    /// The fault's shortest and longest duration, in thousandths of a lease.
    fn lasts(self) -> (u32, u32) {
        match self {
            Self::Kill => (100, 700),
            Self::Freeze | Self::KillServer | Self::CutOffServer => (1200, 3500),
            Self::Delay => (700, 2000),
            Self::Blackhole
            | Self::ForgetIdle
            | Self::MoveSlot
            | Self::Pause
            | Self::Refuse
            | Self::Replica
            | Self::Rights
            | Self::Stall => (150, 2500),
            Self::Restart | Self::RestartEmpty => (10, 1500),
            Self::DropReplies | Self::Overwrite | Self::Replace => (300, 1000),
            _ => (0, 1),
        }
    }
}

/// One fault of the schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    /// The process that it strikes; `None` for all.
    pub(crate) process: Option<u32>,
    pub(crate) key: u32,
    /// Depending on the kind: the network delay, the idle time after which a connection dies, or
    /// twice the clock's forward step.
    pub(crate) delay: Duration,
    /// The variant of the fault, if its kind has several.
    pub(crate) form: usize,
    pub(crate) lasts: Duration,
}

/// Some faults that overlap, or a single one.
#[derive(Clone, Debug)]
pub(crate) struct Round {
    /// The quiet period before the first fault.
    pub(crate) quiet: Duration,
    /// The faults, each with its start time after the quiet period.
    pub(crate) faults: Vec<(Duration, Fault)>,
}

/// The sequence of rounds. The seed determines the order and timing of the faults.
pub(crate) struct Schedule {
    random: fastrand::Rng,
    plan: Plan,
    /// The kinds left in the current shuffle. Drawing from a deck lets a short run cover most
    /// kinds.
    deck: Vec<Kind>,
}

impl Schedule {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self { random: fastrand::Rng::with_seed(plan.seed), plan: plan.clone(), deck: Vec::new() }
    }

    pub(crate) fn next_round(&mut self) -> Round {
        let quiet = Duration::from_millis(self.random.u64(200..1200));
        let first = self.next_fault();
        let mut faults = vec![(Duration::ZERO, first)];
        if self.random.u32(..4) == 0 {
            let within = faults[0].1.lasts.max(LEASE / 2);
            let second = self.next_fault();
            let kinds = [faults[0].1.kind, second.kind];
            // A lease shortened by a clock step leaves time for a renewal, but not for a delayed
            // one.
            let both_can_be = !kinds.iter().any(|kind| kind.is_of_the_clock());
            // Two server faults cannot overlap: a stopped or killed server accepts no commands.
            if both_can_be && kinds.iter().any(|kind| kind.has_victims()) {
                faults.push((within.mul_f64(self.random.f64()), second));
            }
        }
        Round { quiet, faults }
    }

    fn next_fault(&mut self) -> Fault {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.plan.kinds);
            // Process faults matter most, so they are in the deck twice.
            let twice = [Kind::Kill, Kind::Freeze];
            self.deck.extend(twice.iter().filter(|kind| self.plan.kinds.contains(kind)));
            self.random.shuffle(&mut self.deck);
        }
        let kind = self.deck.pop().unwrap_or(Kind::Kill);
        let random = &mut self.random;
        let one = random.u32(..self.plan.processes);
        let strikes_all = kind.is_on_network() && random.u32(..3) == 0;
        let (from, to) = kind.lasts();
        Fault {
            kind,
            process: (kind.has_victims() && !strikes_all).then_some(one),
            key: random.u32(..self.plan.keys),
            delay: Duration::from_millis(random.u64(20..500)),
            form: random.usize(..100),
            lasts: LEASE * random.u32(from..to) / 1000,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.word())?;
        match self.process {
            Some(process) => write!(f, " of process {process}")?,
            None if self.kind.has_victims() => f.write_str(" of all processes")?,
            None if self.kind.is_of_one_key() => write!(f, " of key {}", self.key)?,
            None => {}
        }
        if self.kind == Kind::Delay {
            write!(f, " by {:?} each way", self.delay)?;
        }
        if self.lasts > Duration::from_millis(2) {
            write!(f, " for {:.1} s", self.lasts.as_secs_f64())?;
        }
        Ok(())
    }
}
