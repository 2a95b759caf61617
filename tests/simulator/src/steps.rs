//! What any user does with a lock.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use distlock::{HeldLock, LockError};

use crate::causes::expect_cause;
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
        extended.iter().for_each(|outcome| expect_cause_in(outcome, held.owner()));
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
    expect_cause_in(&token, owner);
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

/// Checks that an error of a request about the hold of `owner` has a cause.
pub(crate) fn expect_cause_in<T>(outcome: &Result<T, LockError>, owner: &str) {
    let sim = sim();
    let since = sim.judge.borrow().held_since(owner);
    expect_cause(outcome, since.unwrap_or_else(|| sim.now()));
}
