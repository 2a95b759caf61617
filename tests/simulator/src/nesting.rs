//! The ways in which a body starts more locked code: nested calls, tasks, `finish` and guards.

use std::rc::Rc;
use std::time::Duration;

use distlock::tasks::LockScope;
use distlock::{HeldLock, LockClient, LockError};
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join};
use send_wrapper::SendWrapper;

use crate::calls::{Call, Guarded};
use crate::causes::expect_cause;
use crate::critical_sections::Chain;
use crate::judge::Rule;
use crate::plan::Feature;
use crate::settling::Statement;
use crate::steps::maybe_drop;
use crate::world::{note, sim};

/// Takes one such step in the body of `call`.
pub(crate) fn nest<'a>(
    call: &'a Rc<Call>,
    client: &'a LockClient,
    held: &'a HeldLock,
    chain: &'a Chain,
) -> LocalBoxFuture<'a, ()> {
    let (sim, process) = (sim(), call.process);
    let nested = move || call_inside(process, client, chain);
    let owned = || (Rc::clone(call), client.clone(), held.clone(), chain.deeper());
    let ways = if sim.plan.has(Feature::Tasks) { 9 } else { 3 };
    match sim.dice.below(ways) {
        0 => join(nested(), nested()).map(drop).boxed_local(),
        // The second call meets what the first has left behind.
        1 | 2 if sim.plan.has(Feature::Tasks) => nested().then(move |()| nested()).boxed_local(),
        3 => {
            note!("spawns a call");
            let (client, chain) = (client.clone(), chain.of_task());
            sim.spawn_user(process, async move { call_inside(process, &client, &chain).await });
            async {}.boxed_local()
        }
        4 => {
            spawn_helper(call, client, held, chain);
            async {}.boxed_local()
        }
        // In a helper, the turns that `finish` keeps would depend on when it is dropped. And a
        // body that has just learnt of a loss runs on until it has to wait.
        5 | 6 if !chain.is_helper && !held.is_lost() => {
            note!("begins work of {} that must finish", held.owner());
            let (call, client, held, chain) = owned();
            let work = async move {
                let _turns = chain.turns();
                accepted_work(&call, &client, &held, &chain).await;
            };
            let work = distlock::tasks::finish(SendWrapper::new(sim.counted(process, work)));
            maybe_drop(work).map(drop).boxed_local()
        }
        7 | 8 => use_spare_guard(process, client, chain).boxed_local(),
        _ => nested().boxed_local(),
    }
}

/// Spawns a task inside the locks of `chain`. It may outlive `call`, and then make a nested call.
pub(crate) fn spawn_helper(call: &Rc<Call>, client: &LockClient, held: &HeldLock, chain: &Chain) {
    note!("spawns a helper of {}", held.owner());
    let (call, client, held) = (Rc::clone(call), client.clone(), held.clone());
    let (process, mut chain) = (call.process, chain.deeper());
    chain.is_helper = true;
    let locks = chain.locks();
    // Under a guard that was passed on, the helper also depends on the older locks around it.
    let begun_at = locks.iter().map(|turn| turn.made_at).fold(call.begun_at, Duration::min);
    let helper = LockScope::current().instrument(async move {
        let _locks = locks;
        accepted_work(&call, &client, &held, &chain).await;
        if sim().dice.one_in(2) {
            // The library cannot see that a helper which is stopped here has nothing in flight.
            let statement = Statement::new(process, begun_at, &[], chain.exclusive_keys(), &held);
            call_inside(process, &client, &chain).await;
            statement.complete();
        }
    });
    sim().spawn_user(process, helper.map(move |outcome| expect_lock_was_kept(&outcome, begun_at)));
}

/// Leaves a guard for any body of its process to use. If none does, a new task will.
pub(crate) fn pass_on(guarded: Guarded, client: &LockClient, chain: &Chain) {
    note!("passes on the guard of {}", guarded.guard.owner());
    let (process, client, chain) = (guarded.call.process, client.clone(), chain.of_task());
    sim().spare_guards.borrow_mut().push(guarded);
    sim().spawn_user(process, async move {
        let sim = sim();
        sim.network.pause(sim.plan.pace).await;
        use_spare_guard(process, &client, &chain).await;
    });
}

/// Work that `serve` waits for.
async fn accepted_work(call: &Rc<Call>, client: &LockClient, held: &HeldLock, chain: &Chain) {
    let began_late = held.is_stopping();
    call.work(client, held, chain).await;
    let sim = sim();
    let has_cause =
        began_late || held.is_lost() || sim.now() >= sim.serves_until[call.process].get();
    sim.require(!held.is_stopping() || has_cause, Rule::Accepted, || {
        format!("the shutdown has not waited for the work of {}", held.owner())
    });
}

fn expect_lock_was_kept(outcome: &Result<(), LockError>, begun_at: Duration) {
    let is_released = outcome.as_ref().is_err_and(|error| error.to_string().contains("released"));
    sim().require(!is_released, Rule::Accepted, || "a helper's lock was released".to_owned());
    expect_cause(outcome, begun_at);
}

async fn call_inside(process: usize, client: &LockClient, chain: &Chain) {
    let guarded = maybe_drop(Box::pin(Call::draw(process, chain).make(client, chain))).await;
    if let Some(Some(guarded)) = guarded
        && sim().plan.has(Feature::Tasks)
        && sim().dice.one_in(2)
    {
        pass_on(guarded, client, chain);
    }
}

async fn use_spare_guard(process: usize, client: &LockClient, chain: &Chain) {
    let is_own = |guarded: &mut Guarded| guarded.call.process == process;
    let guarded = sim().spare_guards.borrow_mut().extract_if(.., is_own).next();
    if let Some(guarded) = guarded {
        note!("uses the guard of {}", guarded.guard.owner());
        maybe_drop(guarded.work(client, chain)).await;
    }
}
