//! Runs several real clients against one store, on one thread and in paused time.
//!
//! One seed decides everything: the [`plan`] (which parts of the API are mixed, the leases, the
//! delays), what the [`users`] of each process do, the order of all [`tasks`], and the [`faults`] of
//! the [`network`] and the processes. After every step, the [`judge`] looks into the clients and the
//! [`store`].
//!
//! The check of [`liveness`] has workloads of its own.

#![allow(rustdoc::private_intra_doc_links, reason = "the page is for those who read the code")]

use std::fmt;
use std::time::Duration;

mod busy;
mod calls;
mod causes;
mod critical_sections;
mod duties;
mod faults;
mod judge;
mod line;
mod liveness;
mod long_leases;
mod min_hold;
mod mutants;
mod nesting;
mod network;
mod plan;
mod release_order;
mod restarts;
mod sales;
mod settling;
mod socket;
mod steps;
mod store;
mod tasks;
mod users;
mod world;

pub use self::judge::Rule;
pub use self::liveness::Liveness;
pub use self::liveness::fleet::{Fleet, Interruption};
pub use self::liveness::recovery::check_recovery;
pub use self::liveness::sale::{Call, Calls, Sale, SaleReport, Trouble};
pub use self::liveness::shutdown::{check_shutdown, keys_locked_after_shutdown};
pub use self::mutants::{Mutant, explained_mutants, script_mutants};
pub use self::release_order::ReleaseOrder;
pub use self::store::{Rewrite, StoreKind};
use self::world::Simulation;

/// One run, which can be repeated.
#[derive(Clone, Debug)]
pub struct Run {
    /// Decides all that happens.
    pub seed: u64,
    /// Where the locks are.
    pub store: StoreKind,
    /// What the processes do.
    pub scenario: Scenario,
    /// A change to the Lua scripts, to see whether the simulator notices it.
    pub rewrite: Option<Rewrite>,
}

/// What the processes of a run do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// They want one key, and one of them fails while it waits. This is part of the check of liveness.
    FailedWaiter,
    /// They mix the features of the API, under random faults.
    Mix,
}

/// What a run did.
#[derive(Debug, PartialEq, Eq)]
pub struct Report {
    /// The first rule that was broken.
    pub breach: Option<Breach>,
    /// How many tasks were polled and messages arrived.
    pub steps: u64,
    /// How many bodies ran under a lock.
    pub bodies: u64,
    /// With [`Scenario::FailedWaiter`], the longest time in which nobody worked under the lock while a
    /// healthy caller waited.
    pub longest_idle: Duration,
    /// The plan, and then what happened, if that was asked for.
    pub trace: Vec<String>,
    /// The texts of the Lua scripts that ran.
    pub scripts: Vec<String>,
}

/// A rule that was broken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Breach {
    /// Which one.
    pub rule: Rule,
    /// When, since the start.
    pub at: Duration,
    /// By whom, and how.
    pub text: String,
}

impl Run {
    /// The [mix](Scenario::Mix) of `seed`, with the scripts as they are.
    #[must_use]
    pub fn new(seed: u64, store: StoreKind) -> Self {
        Self { seed, store, scenario: Scenario::Mix, rewrite: None }
    }

    /// Plays the run without a trace, which is faster.
    #[must_use]
    pub fn play(&self) -> Report {
        Simulation::play(self, None)
    }

    /// Plays the run, and keeps its trace.
    #[must_use]
    pub fn trace(&self) -> Report {
        Simulation::play(self, Some(Vec::new()))
    }

    /// Plays a run that has failed once more, and tells how it came to that.
    #[must_use]
    pub fn explain(&self) -> String {
        let Report { breach, trace, .. } = self.trace();
        let Some(breach) = breach else { return format!("{self} failed, but does not repeat") };
        let last = trace[trace.len().saturating_sub(SHORT_TRACE).max(1)..].join("\n");
        let Self { seed, store, scenario, .. } = self;
        format!(
            "{self}: {breach}\n{}\n…\n{last}\nthe whole trace: cargo run -p distlock-simulator -- \
             --scenario {scenario} --store {store} --seed {seed}",
            trace[0]
        )
    }

    /// Whether the clients have the option `early_confirm`, as in half of the runs on Redis. The parity
    /// of the seed's bits decides, because its last digits decide on long leases.
    pub(crate) fn confirms_early(&self) -> bool {
        self.store == StoreKind::Redis && self.seed.count_ones().is_multiple_of(2)
    }

    /// Whether Redis restarts without its data. The seed's number decides, so that the other seeds draw
    /// the same numbers as without this fault.
    pub(crate) fn restarts(&self) -> bool {
        self.store == StoreKind::Redis && self.scenario == Scenario::Mix && self.seed % 9 == 2
    }

    /// Whether Redis sends no notifications, so that waiters poll.
    pub(crate) fn polls(&self) -> bool {
        let is_mix_on_redis = self.store == StoreKind::Redis && self.scenario == Scenario::Mix;
        is_mix_on_redis && !self.confirms_early() && self.seed % 5 == 1
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {} on {}", self.seed, self.store)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Mix { "mix" } else { "failed-waiter" })
    }
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is broken at {:?}: {}", self.rule, self.at, self.text)
    }
}

const SHORT_TRACE: usize = 40;
