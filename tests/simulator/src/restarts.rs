//! Redis restarts without its data, and the user's rule for the time after that.
//!
//! The holders still believe in locks that the new server would grant again. So a client that sees the
//! change takes no lock for a while, in which the holders must learn of their loss.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::duties::{JOB, LEADER};
use crate::faults::Fault;
use crate::judge::{Rule, limit_of};
use crate::plan::ms;
use crate::users::KEYS;
use crate::world::{Simulation, sim, try_sim};

/// The restarts of a run so far, and what the processes know of them.
#[derive(Default)]
pub(crate) struct Restarts {
    all: RefCell<Vec<Restart>>,
    /// The processes that have sent a request for a lock, and so know some server's identity.
    connected: RefCell<BTreeSet<usize>>,
    /// The processes that have asked any server for its identity.
    introduced: RefCell<BTreeSet<usize>>,
    /// For each process, the time from the start of its first connection that has failed until the last failure.
    failing: RefCell<BTreeMap<usize, Range<Duration>>>,
}

/// A connection to Redis, from the first attempt to open it. Dropping this records that it has failed.
pub(crate) struct Attempt {
    process: usize,
    begun_at: Duration,
}

struct Restart {
    at: Duration,
    /// The owners whose locks were lost.
    lost: BTreeSet<Arc<str>>,
    /// The processes that were connected before.
    connected: BTreeSet<usize>,
    /// The processes that may know an earlier server, and have yet to send a request for a lock to this one.
    may_pause: BTreeSet<usize>,
}

/// Restarts Redis once or twice, unless the users have finished by then.
pub(crate) async fn strike() {
    let sim = sim();
    let (plan, dice) = (&sim.plan, &sim.dice);
    for _ in 0..dice.pick(&[1, 1, 2]) {
        sleep(dice.up_to(plan.pace * 2 + plan.grace())).await;
        sim.network.pause(plan.pace).await;
        if sim.faults.is_over() {
            return;
        }
        let downtime = plan.time(dice, dice.pick(&[ms(0), ms(200), ms(3_000), ms(20_000)]));
        sim.restarts.begin(&sim, downtime);
        sleep(downtime).await;
    }
}

impl Restarts {
    /// Whether Redis has lost its data at this time or later.
    pub(crate) fn has_struck_since(&self, since: Duration) -> bool {
        self.all.borrow().last().is_some_and(|restart| restart.at >= since)
    }

    /// Takes note of a command of `process` that Redis has executed.
    pub(crate) fn see_command(&self, sim: &Simulation, process: usize, words: &[String]) {
        let mut all = self.all.borrow_mut();
        if words == ["INFO"] {
            // A client that has seen a second of failures cannot tell a young server from a restarted one.
            // It stays new until it locks, since the reply to its first `INFO` may be lost.
            // After two handshakes were cut, it locks as behind a proxy, without asking for an identity.
            let is_first = self.introduced.borrow_mut().insert(process);
            let failed_for = self.failing.borrow().get(&process).map(|it| it.end - it.start);
            let is_new = (is_first || !self.connected.borrow().contains(&process))
                && failed_for >= Some(sim.plan.on_client_clock(SEEN_OUTAGE));
            // A client that has been idle since the outage has no reason to pause.
            let lately = sim.now().saturating_sub(IDLE_AFTER)..=sim.now();
            if (is_new || all.last().is_some_and(|it| it.may_pause.contains(&process)))
                && sim.faults.during(&sim.plan, process, lately).has(|it| it != Fault::Pause)
            {
                sim.faults.record(sim, Fault::Pause, process, sim.plan.on_store_clock(PAUSE));
            }
        } else if words.iter().any(|it| KEYS.iter().chain(&[JOB, LEADER]).any(|key| it == key)) {
            self.connected.borrow_mut().insert(process);
            if let Some(restart) = all.last_mut() {
                restart.may_pause.remove(&process);
            }
        }
    }

    /// A locked function of `process` begins under `key`, as one of `owners`.
    pub(crate) fn expect_no_earlier_holder(&self, process: usize, key: &str, owners: &[Arc<str>]) {
        let sim = sim();
        let judge = sim.judge.borrow();
        // A function whose own lock was granted before the restart is one of the earlier holders.
        if !sim.faults.has_only_restarted(process) || owners.iter().any(|it| judge.is_taken(it)) {
            return;
        }
        let all = self.all.borrow();
        let mut earlier = judge.unaware_holders(key, sim.now());
        earlier.retain(|(holder, owner)| {
            sim.faults.has_only_restarted(*holder)
                && all.iter().any(|it| it.lost.contains(owner) && it.connected.contains(&process))
        });
        let own = owners.iter().map(|owner| limit_of(owner)).max().unwrap_or(1);
        let limit = earlier.iter().map(|(_, owner)| limit_of(owner)).fold(own, u32::min);
        sim.require(earlier.len() < limit as usize, Rule::Restart, || {
            format!("p{process} begins under {key} beside {earlier:?}, from before the restart")
        });
    }

    fn begin(&self, sim: &Simulation, downtime: Duration) {
        for process in 0..sim.plan.processes {
            sim.faults.record(sim, Fault::Restart, process, downtime);
        }
        sim.store.borrow_mut().restart(sim.now() + downtime);
        sim.network.take_store_down(sim.now() + downtime);
        let lost = sim.judge.borrow_mut().see_restart(sim);
        let (connected, may_pause) =
            (self.connected.borrow().clone(), self.introduced.borrow().clone());
        self.all.borrow_mut().push(Restart { at: sim.now(), lost, connected, may_pause });
    }
}

impl Attempt {
    pub(crate) fn begin(process: usize) -> Self {
        Self { process, begun_at: sim().now() }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let Some(sim) = try_sim() else { return };
        let mut failing = sim.restarts.failing.borrow_mut();
        let time = failing.entry(self.process).or_insert(self.begun_at..self.begun_at);
        *time = time.start.min(self.begun_at)..sim.now();
    }
}

// The times of `Grace` in the library.
const PAUSE: Duration = ms(2_000);
const SEEN_OUTAGE: Duration = ms(1_000);
const IDLE_AFTER: Duration = ms(10_000);
