//! What any user does with a lock, and what each of its errors needs for a cause.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use distlock::{HeldLock, LockError, LockErrorKind};

use crate::judge::Rule;
use crate::plan::Feature;
use crate::world::{note, sim};

/// Keeps a lock for a while, perhaps under another lease.
pub(crate) async fn use_lock(held: &HeldLock) {
    let sim = sim();
    if sim.plan.has(Feature::Extend) && sim.dice.one_in(2) {
        let lease = sim.dice.pick(&sim.plan.leases);
        note!("extends {} to {lease:?}", held.owner());
        // The next extension may take effect before it returns.
        sim.judge.borrow_mut().see_extension(&sim, held.owner(), sim.plan.longest_lease());
        let extended = maybe_drop(held.extend(lease)).await;
        extended.iter().for_each(expect_no_trouble);
        // Otherwise this is not the only request that sets the lease.
        let is_all = !sim.plan.has(Feature::SeveralKeys)
            && !sim.plan.has(Feature::MinHold)
            && !sim.plan.has_nesting();
        if is_all && matches!(extended, Some(Ok(()))) {
            sim.judge.borrow_mut().see_extension(&sim, held.owner(), lease);
        }
    }
    sim.network.pause(sim.plan.pace).await;
}

pub(crate) async fn take_token(held: &HeldLock) {
    let (sim, key, owner) = (sim(), held.key(), held.owner());
    let was_gone = !sim.judge.borrow_mut().key(key).has(owner);
    let mut asking = pin!(held.fencing_token());
    let token = match poll_fn(|context| Poll::Ready(asking.as_mut().poll(context))).await {
        // It came with the grant.
        Poll::Ready(token) => token,
        Poll::Pending => {
            let token = asking.await;
            let is_gone = was_gone && !sim.judge.borrow_mut().key(key).has(owner);
            let text = || format!("{owner} gets a token without having {key}");
            sim.require(token.is_err() || !is_gone, Rule::Tokens, text);
            token
        }
    };
    expect_no_trouble(&token);
    if let Some(token) = token.ok().filter(|_| !held.is_lost()) {
        sim.judge.borrow_mut().see_token(&sim, key, owner, token.get());
    }
}

/// Runs `future`, or drops it half-way: after a time, after a poll, or instead of one.
pub(crate) async fn maybe_drop<T>(future: impl Future<Output = T>) -> Option<T> {
    let sim = sim();
    if !sim.plan.has(Feature::Drops) || !sim.dice.one_in(3) {
        return Some(future.await);
    }
    let outcome = if sim.dice.one_in(3) {
        tokio::select! {
            biased;
            () = sim.network.pause(sim.plan.pace) => None,
            output = future => Some(output),
        }
    } else {
        let (mut future, mut polls) = (pin!(future), 1 + sim.dice.below(6));
        let waits_for_wake_up = sim.dice.one_in(2);
        poll_fn(|context| {
            let Some(left) = polls.checked_sub(1) else { return Poll::Ready(None) };
            polls = left;
            match future.as_mut().poll(context) {
                Poll::Pending if polls == 0 && !waits_for_wake_up => Poll::Ready(None),
                polled => polled.map(Some),
            }
        })
        .await
    };
    if outcome.is_none() {
        note!("drops a future");
    }
    outcome
}

/// Checks that an error has a cause.
pub(crate) fn expect_no_trouble<T>(outcome: &Result<T, LockError>) {
    let (Err(error), sim) = (outcome, sim()) else { return };
    note!("gets {:?}: {error}", error.kind());
    let process = sim.tasks.running().expect("a user runs").process;
    let has_taken = sim.judge.borrow().has_taken(error.key());
    let is_outage = error.to_string().starts_with("lock store unavailable");
    let (has_cause, rule) = match error.kind() {
        LockErrorKind::Backend if is_outage => {
            (sim.faults.has_hit_network(process), Rule::NoBackend)
        }
        LockErrorKind::Backend => (!sim.faults.has_spared(process) || has_taken, Rule::NoBackend),
        LockErrorKind::Lost { .. } => (!sim.faults.is_mild(process) || has_taken, Rule::NoLoss),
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
