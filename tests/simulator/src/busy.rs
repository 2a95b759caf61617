//! Calls that have a key to themselves, and so must not find it busy.
//!
//! What a fault has left of an earlier call may take its key at any later time. So the keys of the mix
//! are seldom known to be free, and some calls get keys that no other call ever uses.

use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::{LockClient, LockError, LockErrorKind, LockKey};

use crate::causes::expect_cause_of_wait;
use crate::faults::Fault;
use crate::judge::Rule;
use crate::plan::ms;
use crate::world::{note, sim};

/// Takes note of a call of the mix for `name`.
pub(crate) fn see_call(name: &str) {
    let sim = sim();
    let (now, mut judge) = (sim.now(), sim.judge.borrow_mut());
    let key = judge.key(name);
    key.has_one_call = key.in_use_at.replace(now).is_none_or(|at| {
        let is_over = sim.faults.is_calm() && at + sim.plan.grace() < now;
        is_over && !sim.store.borrow().has_queue(name, now)
    });
}

/// Makes a call for keys of its own.
pub(crate) async fn lock_free_keys(client: &LockClient) {
    let sim = sim();
    let (plan, dice, begun_at) = (&sim.plan, &sim.dice, sim.now());
    let (lease, number) = (dice.pick(&plan.leases), dice.number());
    let wait = if dice.one_in(3) { plan.time(dice, ms(5_000)) } else { Duration::ZERO };
    let mut options = LockOptions::new().wait(wait).lease(lease).set_fencing(dice.one_in(3));
    if dice.one_in(3) {
        options =
            if wait.is_zero() { options.retry_errors(ms(5_000)) } else { options.max_waiters(0) };
    }
    let keys = (0..dice.pick(&[1, 1, 3])).map(|at| LockKey::literal(format!("free:{number}:{at}")));
    note!("locks {} free keys with {options:?}", keys.len());
    let outcome = client.lock_all(keys).options(options).run(async |_| ()).await;
    expect_cause_of_wait(&outcome, begun_at, wait);
    if let Err(error) = outcome {
        expect_not_busy(&error, wait, begun_at, lease);
        let is_unserved = error.kind() == LockErrorKind::Timeout && wait > plan.grace() * 3;
        let process = sim.tasks.running().expect("a user runs").process;
        let has_cause = sim.faults.during(plan, process, begun_at..=sim.now()).has_fault();
        sim.require(!is_unserved || has_cause, Rule::Wait, || {
            format!("the keys are free: {error}")
        });
    }
}

/// Checks the refusal of a key that no other call has held, tried or awaited.
///
/// A call that waits knows a lock that it has given back only while its release is owed, which is for
/// a lease. A request may arrive even later.
pub(crate) fn expect_not_busy(
    error: &LockError,
    wait: Duration,
    begun_at: Duration,
    lease: Duration,
) {
    let sim = sim();
    let process = sim.tasks.running().expect("a user runs").process;
    let faults = sim.faults.during(&sim.plan, process, begun_at..=sim.now());
    let may_have_forgotten =
        !wait.is_zero() && sim.now() >= begun_at + lease && faults.has(Fault::breaks_link);
    let text = || format!("no other call is in the way: {error}");
    sim.require(!error.is_busy() || may_have_forgotten, Rule::Busy, text);
}
