//! A failed call needs a cause: a fault that struck that process, near that time.
//!
//! "Near" comes from the client's settings, as [`Plan::recovery`](crate::plan::Plan::recovery) explains. A
//! fault of another process is never a cause, and neither is a server that has lost its scripts.

use std::time::Duration;

use distlock::{LockError, LockErrorKind};

use crate::faults::Fault;
use crate::judge::Rule;
use crate::plan::{Feature, ms};
use crate::world::{note, sim};

/// Checks that an error has a cause. The call or the hold has begun at `begun_at`.
pub(crate) fn expect_cause<T>(outcome: &Result<T, LockError>, begun_at: Duration) {
    let (Err(error), sim) = (outcome, sim()) else { return };
    note!("gets {:?}: {error}", error.kind());
    let thread = sim.tasks.running().expect("a user runs");
    let process = thread.process;
    let (has_cause, rule) = match error.kind() {
        LockErrorKind::Backend => (has_backend_cause(error, process, begun_at), Rule::NoBackend),
        LockErrorKind::Lost { .. } => {
            // The hold may have ended in this very poll.
            sim.look_into(thread);
            let key = error.key().expect("a hold has a key");
            (sim.judge.borrow_mut().has_lost(&sim, process, key, begun_at), Rule::NoLoss)
        }
        LockErrorKind::HoldLimit => {
            let key = error.key().expect("a hold has a key");
            (sim.judge.borrow_mut().key(key).has_had_max_hold, Rule::NoLoss)
        }
        LockErrorKind::QueueFull => (sim.plan.has(Feature::MaxWaiters), Rule::NoBackend),
        LockErrorKind::ShutDown => (sim.plan.has(Feature::Shutdown), Rule::NoLoss),
        LockErrorKind::Timeout => (true, Rule::Wait),
        _ => (false, Rule::NoBackend),
    };
    sim.require(has_cause, rule, || format!("{:?}: {error}", error.kind()));
}

/// Like [`expect_cause`], for a call with this `wait`.
///
/// If a `wait` is too short for the store's answer, the call fails in any case. The manual says that it
/// then reports the client's last known outage, however long ago that has ended.
pub(crate) fn expect_cause_of_wait<T>(
    outcome: &Result<T, LockError>,
    begun_at: Duration,
    wait: Duration,
) {
    let sim = sim();
    let thread = sim.tasks.running().expect("a user runs");
    if let Err(error) = outcome {
        let text = || format!("a try-lock does not wait for the end of the pause: {error}");
        sim.require(!wait.is_zero() || !is_pause(error), Rule::Restart, text);
    }
    let has_waited =
        !wait.is_zero() && sim.now() + ms(1) >= begun_at + sim.plan.on_client_clock(wait);
    let had_no_time = wait < sim.plan.grace() || sim.tasks.paused_until(thread) > begun_at;
    let may_be_outdated = has_waited && had_no_time && sim.faults.has_hit_network(thread.process);
    if !(may_be_outdated && outcome.as_ref().is_err_and(is_outage)) {
        expect_cause(outcome, begun_at);
    }
}

fn has_backend_cause(error: &LockError, process: usize, begun_at: Duration) -> bool {
    let sim = sim();
    let hits_link = |fault: Fault| fault.breaks_link() || fault == Fault::Slowness;
    let text = error.to_string();
    if text.contains("lease too short") || text.contains("gone before") {
        // The call has had to give up a grant. It reports that, however long it has waited afterwards.
        let faults = sim.faults.during(&sim.plan, process, begun_at..=sim.now());
        let judge = sim.judge.borrow();
        // A holder that has not noticed its loss may hand its lock over to a call that began later.
        let was_handed_over = text.contains("gone before")
            && error.key().is_some_and(|key| judge.has_ended_taken_hold(process, key, begun_at));
        // A grant stays on offer for one claim, so a call can get one that was taken before the call began.
        let offered_for = if text.contains("gone before") { sim.plan.claim } else { ms(0) };
        return faults.has_fault()
            || judge.was_taken_since(error.key(), begun_at.saturating_sub(offered_for))
            || was_handed_over;
    }
    let recently = sim.faults.before(&sim.plan, process, sim.now());
    if is_pause(error) {
        return recently.has(|fault| fault == Fault::Pause);
    }
    if is_outage(error) { recently.has(Fault::breaks_link) } else { recently.has(hits_link) }
}

fn is_pause(error: &LockError) -> bool {
    error.to_string().contains("has just restarted")
}

fn is_outage(error: &LockError) -> bool {
    error.to_string().starts_with("lock store unavailable")
}
