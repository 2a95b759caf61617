//! What a user expects of `min_hold`, checked whenever a locked function begins.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::critical_sections::Turn;
use crate::judge::Rule;
use crate::plan::ms;
use crate::world::sim;

/// Earlier calls count against the `limit` of `key` until their `min_hold` has passed. The store cannot show
/// a breach of this, because a local waiter inherits a lock under the same owner.
pub(crate) fn expect_respected(key: &str, limit: u32) {
    let sim = sim();
    let mut judge = sim.judge.borrow_mut();
    let earlier: BTreeSet<_> = judge.key(key).promises.iter().map(|(owner, _)| owner).collect();
    sim.require(earlier.len() < limit as usize, Rule::MinHold, || {
        format!("a function begins under {key} during the min_hold of {earlier:?}")
    });
}

/// If the process of `turn` crashed now, the store would keep its key `until` then.
pub(crate) fn expect_stored(turn: &Turn, until: Duration) {
    let (sim, key) = (sim(), turn.key);
    let mut judge = sim.judge.borrow_mut();
    if !sim.faults.has_spared(turn.process) || judge.has_taken(Some(key)) {
        return;
    }
    // An inherited lock may have been granted before the call was made.
    let until = until.saturating_sub(sim.plan.handoff.1 + sim.plan.grace());
    let ends = turn.owners.borrow().iter().map(|owner| judge.key(key).end_of(owner)).max();
    sim.require(ends >= Some(until), Rule::MinHold, || {
        format!("a crash would free {key} at {ends:?}, and min_hold lasts until {until:?}")
    });
}

/// Whether `turn` is that of a nested call which begins within one round trip of its hold's `max_hold`. The
/// rustdoc of `min_hold` says that the `min_hold` of such a call can be lost.
pub(crate) fn is_too_late(turn: &Turn) -> bool {
    let sim = sim();
    let ends = turn.first.as_ref().and_then(|first| first.max_hold_ends.get());
    // The rest of the margin for drift, and rounding.
    ends.is_some_and(|ends| ends <= sim.now() + sim.plan.latency * 2 + ms(3))
}
