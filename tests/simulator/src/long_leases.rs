//! What must hold once the faults are over, in a run with a lease of minutes or hours.
//!
//! The other rules measure time in leases. They would accept a pause of a minute here, and a request
//! every second for an hour.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use distlock::{LockError, LockGuard, LockKey};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::causes::expect_cause;
use crate::faults::Fault;
use crate::judge::Rule;
use crate::plan::{Feature, ms};
use crate::tasks::Thread;
use crate::users::living;
use crate::world::{note, sim};

/// For each process, a lock that it holds throughout the faults, on a key that no other call uses.
#[derive(Default)]
pub(crate) struct LongHolds(Rc<RefCell<BTreeMap<usize, LockGuard>>>);

impl LongHolds {
    /// Lets `process` take its lock, if the plan has a long lease.
    pub(crate) fn begin(&self, process: usize) {
        let (sim, guards) = (sim(), Rc::clone(&self.0));
        // A shutdown would end the hold.
        let lease = sim.plan.long_lease().filter(|_| !sim.plan.has(Feature::Shutdown));
        let Some(lease) = lease else { return };
        let request = sim.client(process).lock(key_of(process)).lease(lease).wait(ms(30_000));
        sim.spawn_user(process, async move {
            // A fault may keep it from getting the lock.
            if let Some(guard) = served(request.acquire()).await {
                guards.borrow_mut().insert(process, guard);
            }
        });
    }

    /// Takes each lock away by force, and checks that its holder notices in time.
    pub(crate) async fn expect_notice_of_unlock(self) {
        let sim = sim();
        if self.0.borrow().is_empty() {
            return;
        }
        // Faults strike at messages, and these holds send few. So they get an outage of their own.
        for process in living().filter(|_| sim.dice.one_in(2)) {
            sim.faults.strike_with_outage(&sim, process);
        }
        // An attempt to connect that began during a fault has timed out after a second.
        sleep_until_after_faults(ms(1_000) + sim.dice.up_to(ms(8_000))).await;
        for process in living() {
            let Some(guard) = self.0.borrow_mut().remove(&process) else { continue };
            run_in(process, unlock_and_expect_notice(process, guard)).await;
        }
        // The guard of a dead process must not release its lock.
        self.0.take().into_values().for_each(|guard| sim.guards_of_dead.borrow_mut().push(guard));
    }
}

async fn unlock_and_expect_notice(process: usize, guard: LockGuard) {
    let sim = sim();
    note!("unlocks {} by force", guard.key());
    let unlocked = served(sim.client(process).force_unlock(key_of(process))).await;
    sleep(ms(2_000) + sim.plan.grace()).await;
    // No heartbeat finds a connection that has died silently.
    let is_silent = sim.network.has_silent_connection(process)
        || sim.faults.before(&sim.plan, process, sim.now()).has(|it| it == Fault::Silence);
    let is_excused = is_silent || !unlocked.is_some_and(|it| it.was_held());
    sim.require(guard.is_lost() || is_excused, Rule::NoLoss, || {
        format!("{} has not noticed the forced unlock after the faults", guard.owner())
    });
}

/// Lets an acquire reach the store long after its call has ended, when its release is repeated only
/// rarely. Checks that the next call of that process gets the key without waiting for that release.
pub(crate) async fn expect_no_wait_for_own_late_acquire() {
    let sim = sim();
    let lease = sim.plan.long_lease().filter(|_| !sim.plan.has(Feature::Shutdown));
    let (Some(lease), Some(process)) = (lease, living().next()) else { return };
    sleep_until_after_faults(ms(1_000)).await;
    run_in(process, async move {
        let (sim, key) = (crate::world::sim(), LockKey::literal("late"));
        let request = || sim.client(process).lock(key.clone()).lease(lease);
        // This opens the connection on which the next acquire gets stuck.
        let Some(()) = served(request().wait(ms(30_000)).run(async |_| ())).await else { return };
        sleep(ms(1_000)).await;
        let arrival = sim.faults.strike_with_delay(&sim, process);
        // The call is dropped. Its release is lost, instead of following the acquire.
        let cut_off = async {
            sleep(ms(1)).await;
            sim.faults.strike_with_silence(&sim, process);
        };
        tokio::select! {
            biased;
            _ = request().acquire() => {}
            () = cut_off => {}
        }
        sleep(arrival.saturating_sub(sim.now()) + sim.plan.grace()).await;
        // On a new connection, since the callers' own has died silently.
        served(sim.client(process).holder(key.clone())).await;

        let wait = sim.dice.pick(&[Duration::ZERO, sim.plan.grace()]);
        let outcome = request().wait(wait).run(async |_| ()).await;
        sim.require(outcome.is_ok(), Rule::Idle, || {
            format!("p{process} is kept waiting by its own late acquire: {outcome:?}")
        });
    })
    .await;
}

/// Freezes the first waiter, which is then granted the lock. An operator frees that lock, and another
/// process takes it. Checks that the waiter does not run beside that holder when it resumes.
pub(crate) async fn expect_frozen_waiter_to_respect_unlock() {
    let sim = sim();
    let applies = sim.plan.confirms_early && !sim.plan.has(Feature::Shutdown);
    let Some(lease) = sim.plan.long_lease().filter(|_| applies) else { return };
    let [holder, waiter, ..] = living().collect::<Vec<_>>()[..] else { return };
    // The first round may only open the connection for early confirmations.
    for _ in 0..2 {
        sleep_until_after_faults(ms(1_000)).await;
        run_in(holder, unlock_frozen_waiter(holder, waiter, lease)).await;
    }
}

async fn unlock_frozen_waiter(holder: usize, waiter: usize, lease: Duration) {
    let (sim, key) = (sim(), LockKey::literal("frozen"));
    let request = |process| sim.client(process).lock(key.clone()).lease(lease).wait(ms(60_000));
    // Any of these requests may fail on a connection that has died silently.
    let Some(first) = served(request(holder).acquire()).await else { return };
    let has_begun = Rc::new(Cell::new(false));
    let (waiting, begins) = (request(waiter), Rc::clone(&has_begun));
    let wait = async move {
        served(waiting.run(async |_| begins.set(true))).await;
    };
    let unlock = async {
        sleep(sim.plan.latency * 6 + ms(5)).await;
        sim.faults.strike_with_freeze(&sim, waiter);
        // The waiter's last request must arrive while the lock is still held.
        sleep(sim.plan.latency + ms(1)).await;
        let Some(()) = served(first.release()).await else { return };
        let Some(_) = served(sim.client(holder).force_unlock(key.clone())).await else { return };
        let Some(_second) = served(request(holder).wait(ms(5_000)).acquire()).await else { return };
        sleep_until_after_faults(ms(1_000)).await;
        sim.require(!has_begun.get(), Rule::Limit, || {
            format!("p{waiter} has resumed, and runs beside p{holder}")
        });
    };
    tokio::join!(run_in(waiter, wait), unlock);
}

/// Checks that the releases which the faults have left are repeated ever more rarely.
pub(crate) async fn expect_rare_releases() {
    let sim = sim();
    if sim.plan.long_lease().is_none() || sim.faults.is_calm() {
        return;
    }
    // Dead connections are found in this time, and the pauses grow beyond ten seconds.
    sleep_until_after_faults(ms(60_000)).await;
    sim.judge.borrow_mut().requests = Some(BTreeMap::new());
    sleep(ms(60_000)).await;
    let requests = sim.judge.borrow_mut().requests.take().unwrap_or_default();
    for (owner, count) in requests {
        let text = || format!("{count} requests for {owner} in a minute, long after the faults");
        // The last retry, at the end of the lease, comes on top.
        sim.require(count <= 5 + 1, Rule::Requests, text);
    }
}

/// Returns the result of `call`. If that fails, it must have a cause.
async fn served<T>(call: impl Future<Output = Result<T, LockError>>) -> Option<T> {
    let begun_at = sim().now();
    let outcome = call.await;
    expect_cause(&outcome, begun_at);
    outcome.ok()
}

/// Runs `work` on the callers' thread of `process`, and waits for its end.
async fn run_in(process: usize, work: impl Future<Output = ()> + 'static) {
    let (done, is_done) = oneshot::channel::<()>();
    sim().tasks.spawn(Some(Thread::callers(process)), async move {
        work.await;
        drop(done);
    });
    is_done.await.expect_err("the task sends nothing");
}

async fn sleep_until_after_faults(margin: Duration) {
    let sim = sim();
    sleep(sim.faults.last_end().saturating_sub(sim.now()) + margin).await;
}

fn key_of(process: usize) -> LockKey {
    LockKey::literal(format!("long:{process}"))
}
