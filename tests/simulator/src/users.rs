//! The course of a run: the users of each process make their calls, and then everything must end.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use distlock::tasks::{Closing, DetachedLock};
use distlock::{LockClient, LockError, LockErrorKind, LockGuard, LockKey};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::busy;
use crate::calls::{Call, Guarded};
use crate::causes::expect_cause;
use crate::critical_sections::{Chain, Turn};
use crate::duties::{self, JOB, LEADER, Ticks};
use crate::faults::Fault;
use crate::judge::{Rule, limit_of, process_of};
use crate::long_leases::{self, LongHolds};
use crate::nesting;
use crate::plan::{Feature, ms};
use crate::restarts;
use crate::steps::{expect_cause_in, maybe_drop, take_token, use_lock};
use crate::tasks::Thread;
use crate::world::{note, sim};

/// The detached locks that are on their way to a worker.
#[derive(Default)]
struct Queue {
    messages: RefCell<Vec<Message>>,
    posted: Notify,
    /// Whether a message has been delivered twice.
    has_doubled: Cell<bool>,
}

#[derive(Clone)]
struct Message {
    lock: DetachedLock,
    /// When the guard began to detach.
    detached_at: Duration,
    /// Until then `attach` must succeed. Zero if another attempt may be in its way.
    good_until: Duration,
}

/// The first task of a run.
pub(crate) async fn direct() {
    let sim = sim();
    let plan = &sim.plan;
    let (queue, ticks) = (Rc::new(Queue::default()), Rc::new(Ticks::default()));
    let (users_are_done, _) = watch::channel(false);
    let long_holds = LongHolds::default();
    for process in 0..plan.processes {
        let builder = sim.builder(process).lease(sim.dice.pick(&plan.leases));
        let builder = if plan.renews_often { builder.__renew_often() } else { builder };
        sim.clients.borrow_mut().push(builder.build().expect("the plan has valid settings"));
        sim.faults.may_strike_at_start(&sim, process);
        (0..plan.users)
            .for_each(|_| sim.spawn_user(process, use_locks(process, Rc::clone(&queue))));
        long_holds.begin(process);
        if plan.has(Feature::Overload) {
            sim.spawn_user(process, overload(process));
        }
        if plan.has(Feature::Shutdown) && sim.dice.one_in(2) {
            sim.spawn_user(process, shut_down(process, Rc::clone(&ticks)));
        }
        let spawn_duty = |duty: LocalBoxFuture<'static, ()>| {
            let mut done = users_are_done.subscribe();
            sim.tasks.spawn(Some(Thread::callers(process)), async move {
                tokio::select! {
                    biased;
                    _ = done.changed() => {}
                    () = duty => {}
                }
            });
        };
        if plan.has(Feature::Leaders) {
            spawn_duty(duties::lead(process).boxed_local());
        }
        if plan.has(Feature::Jobs) {
            spawn_duty(duties::serve_ticks(process, Rc::clone(&ticks)).boxed_local());
        }
    }
    if plan.restarts {
        sim.tasks.spawn(None, restarts::strike());
    }
    while living().any(|process| sim.has_users(process)) && sim.now() < plan.longest_run() {
        sleep(plan.pace.max(ms(200))).await;
    }
    sim.require(sim.now() < plan.longest_run(), Rule::Steps, || {
        "a user has not finished".to_owned()
    });
    let has_server = ticks.drains.borrow().len() < plan.processes && !ticks.may_be_lost.get();
    if plan.has(Feature::Jobs) && has_server && sim.faults.is_calm() {
        duties::expect_all(&ticks);
    }
    users_are_done.send_replace(true);
    sim.faults.stop();
    long_holds.expect_notice_of_unlock().await;
    long_leases::expect_no_wait_for_own_late_acquire().await;
    long_leases::expect_frozen_waiter_to_respect_unlock().await;
    long_leases::expect_rare_releases().await;
    expect_nothing_left().await;
}

/// The processes that have not died.
pub(crate) fn living() -> impl Iterator<Item = usize> {
    (0..sim().plan.processes).filter(|process| sim().tasks.is_alive(*process))
}

async fn use_locks(process: usize, queue: Rc<Queue>) {
    let sim = sim();
    let (plan, dice, client) = (&sim.plan, &sim.dice, sim.client(process));
    for _ in 0..2 + dice.below(6) {
        if plan.has(Feature::FreeKeys) {
            busy::lock_free_keys(&client).await;
        }
        // A message ends the pause of a worker.
        tokio::select! {
            biased;
            () = queue.posted.notified() => {}
            () = sim.network.pause(plan.pace) => {}
        }
        let message = if dice.one_in(5) { None } else { queue.messages.borrow_mut().pop() };
        if let Some(message) = message {
            attach(process, &client, message, &queue).await;
        } else if plan.has(Feature::ForceUnlock) && dice.one_in(6) {
            force_unlock(&client).await;
        } else {
            let chain = Chain::default();
            let made = maybe_drop(Call::draw(process, &chain).make(&client, &chain)).await;
            let Some(Some(guarded)) = made else { continue };
            if plan.has(Feature::Tasks) && dice.one_in(3) {
                nesting::pass_on(guarded, &client, &chain);
                continue;
            }
            let Guarded { guard, turns, .. } = guarded;
            let may_detach = matches!(&turns[..], [only] if Rc::strong_count(only) == 1);
            drop(turns);
            end(guard, may_detach.then_some((&*queue, None))).await;
        }
    }
}

/// Starts calls with one `wait` at a fixed rate, whatever becomes of earlier ones. They may all have one
/// timeout too, which is shorter.
async fn overload(process: usize) {
    let sim = sim();
    let (plan, dice) = (&sim.plan, &sim.dice);
    let gap = dice.up_to(plan.latency * 2) + ms(1);
    let wait = dice.up_to(plan.pace.min(gap * 20)) + gap * 8;
    let limit = (plan.has(Feature::Drops) && dice.one_in(2)).then_some(wait * 3 / 4);
    sim.network.pause(plan.pace).await;
    for _ in 0..10 + dice.below(20) {
        let client = sim.client(process);
        sim.spawn_user(process, async move {
            let chain = Chain::default();
            let call = Call::draw_with(process, &chain, Some(wait)).make(&client, &chain);
            match limit {
                Some(limit) => drop(timeout(limit, call).await),
                None => drop(maybe_drop(call).await),
            }
        });
        sleep(gap).await;
    }
}

/// Releases, drops or detaches a guard. It can be detached into a queue, and put back if it came from one.
async fn end(guard: LockGuard, to: Option<(&Queue, Option<DetachedLock>)>) {
    let sim = sim();
    let (plan, dice) = (&sim.plan, &sim.dice);
    let owner = guard.owner().to_owned();
    note!("ends the guard of {owner}");
    let Some((queue, origin)) = to.filter(|_| plan.has(Feature::Detach) && dice.one_in(2)) else {
        if !dice.one_in(3) {
            maybe_drop(async { expect_cause_in(&guard.release().await, &owner) }).await;
        }
        return;
    };
    let (key, within) = (guard.key().to_owned(), plan.time(dice, plan.longest_rest()).max(ms(100)));
    let within = if dice.one_in(2) { plan.longest_rest() } else { within };
    note!("detaches for {within:?}");
    let (begun_at, good_until) = (sim.now(), sim.now() + within);
    {
        let mut judge = sim.judge.borrow_mut();
        let key = judge.key(&key);
        key.promises.clear();
        key.was_detached = true;
        key.longest_within = key.longest_within.max(within);
        key.kept_until = key.kept_until.max(good_until + plan.grace());
    }
    let mut puts_back = false;
    let detached = maybe_drop(async {
        match origin.filter(|_| dice.one_in(2)) {
            Some(origin) => {
                puts_back = true;
                guard.put_back(&origin, within).await.map(|()| origin)
            }
            None => guard.detach(within).await,
        }
    });
    let Some(detached) = detached.await else { return };
    // A caller that was held up may find that the lock has ended: it is not renewed during a detach.
    let was_held_up = sim.tasks.running().is_some_and(|it| sim.tasks.paused_until(it) > begun_at);
    // `put_back` reports `Lost` if its reply was lost, and a second copy of the message has attached since.
    let faults = sim.faults.during(plan, process_of(&owner), begun_at..=sim.now());
    let was_overtaken = puts_back
        && queue.has_doubled.get()
        && faults.has(Fault::breaks_link)
        && detached.as_ref().is_err_and(|it| matches!(it.kind(), LockErrorKind::Lost { .. }));
    if sim.now() < good_until && !was_held_up && !was_overtaken {
        expect_cause_in(&detached, &owner);
    }
    if let Ok(lock) = detached {
        queue.post(Message { lock, detached_at: begun_at, good_until });
    }
}

async fn attach(process: usize, client: &LockClient, mut message: Message, queue: &Queue) {
    let sim = sim();
    if sim.dice.one_in(8) {
        // The queue delivers it twice.
        queue.has_doubled.set(true);
        queue.post(message.clone());
    }
    note!("attaches to {}", message.lock.key());
    let begun_at = sim.now();
    let guard = match maybe_drop(client.attach(&message.lock)).await {
        Some(Ok(guard)) => guard,
        Some(Err(error)) if matches!(error.kind(), LockErrorKind::Lost { .. }) => {
            // Any process may have tried to attach before, and not have given the lock back yet.
            let since = message.detached_at;
            let has_failed = |it| sim.faults.during(&sim.plan, it, since..=sim.now()).has_fault();
            let is_disturbed = (0..sim.plan.processes).any(has_failed)
                || sim.judge.borrow().was_taken_since(Some(message.lock.key()), since);
            let has_cause =
                is_disturbed || queue.has_doubled.get() || sim.now() >= message.good_until;
            return sim.require(has_cause, Rule::Detached, || error.to_string());
        }
        outcome => {
            outcome.iter().for_each(|outcome| expect_cause(outcome, begun_at));
            // Until the lock is given back, only this client can attach.
            if sim.dice.one_in(2) {
                sleep(sim.plan.grace() * 2).await;
            } else {
                message.good_until = Duration::ZERO;
            }
            return queue.post(message);
        }
    };
    note!("has attached as {}", guard.owner());
    sim.judge.borrow_mut().bodies += 1;
    let key = KEYS.into_iter().find(|key| *key == guard.key()).expect("a key of the plan");
    let turn = Turn::new(process, key, 1, limit_of(guard.owner()), &Chain::default());
    turn.begin(&guard);
    if sim.plan.has(Feature::Fencing) && limit_of(guard.owner()) == 1 {
        take_token(&guard).await;
    }
    use_lock(&guard).await;
    drop(turn);
    end(guard, Some((queue, Some(message.lock)))).await;
}

async fn force_unlock(client: &LockClient) {
    let sim = sim();
    let key = sim.dice.pick(&KEYS[..sim.plan.keys]);
    note!("unlocks {key} by force");
    // After a fault its requests may arrive at any time.
    let lasts = if sim.plan.faults.is_empty() && !sim.plan.restarts {
        sim.plan.claim + sim.plan.grace()
    } else {
        sim.plan.longest_run()
    };
    sim.judge.borrow_mut().key(key).forced_until = sim.now() + lasts;
    maybe_drop(async {
        expect_cause(&client.force_unlock(LockKey::literal(key)).await, sim.now());
    })
    .await;
}

/// Shuts the client down, by `serve` or by hand, mostly after a drain that is aimed at a tick.
async fn shut_down(process: usize, ticks: Rc<Ticks>) {
    let sim = sim();
    let (plan, dice, client) = (&sim.plan, &sim.dice, sim.client(process));
    let at_tick = duties::PERIOD + dice.up_to(plan.latency * 4 + ms(2)) - ms(1);
    sleep(if plan.has(Feature::Jobs) && dice.one_in(2) {
        at_tick
    } else {
        dice.up_to(plan.pace * 4)
    })
    .await;
    ticks.drains.borrow_mut().insert(process, sim.now());
    if dice.one_in(3) {
        return serve(process, &ticks).await;
    }
    if dice.one_in(3) {
        ticks.may_be_lost.set(true);
    } else {
        note!("drains");
        let leads = || sim.judge.borrow().owners(process, LEADER).count();
        sim.look_into(Thread::callers(process));
        let terms = leads();
        client.drain();
        sim.look_into(Thread::callers(process));
        sim.require(leads() >= terms, Rule::NoLoss, || "the drain has ended a term".to_owned());
        client.drained().await;
        sleep(plan.time(dice, plan.pace)).await;
    }
    let deadline = plan.time(dice, plan.pace * 2);
    note!("shuts down within {deadline:?}");
    sim.stopping.borrow_mut().push(format!("p{process}"));
    expect_released(process, client.shutdown(deadline).await);
}

/// Stops a server that ends soon, fails, or has an open stream.
async fn serve(process: usize, ticks: &Ticks) {
    let sim = sim();
    let (plan, dice, client) = (&sim.plan, &sim.dice, sim.client(process));
    // Releases get a tenth of the grace: at least as long as `shutdown` gives them.
    let (begun_at, tenth) = (sim.now(), ms(1_000) * dice.pick(&[1, 2]));
    note!("stops serving within {:?}", tenth * 10);
    sim.stopping.borrow_mut().push(format!("p{process}"));
    sim.serves_until[process].set(begun_at + tenth * 8);
    let server = async |closing: Closing| {
        closing.await;
        sleep(if dice.one_in(4) { plan.longest_run() } else { plan.time(dice, plan.pace) }).await;
        if dice.one_in(4) { Err("the listener broke") } else { Ok(()) }
    };
    let outcome = client.serve(async {}, tenth * 10, server).await;
    let took = sim.now() - begun_at;
    let has_stood_still = sim.tasks.paused_until(Thread::callers(process)) > begun_at;
    sim.require(took <= tenth * 10 || has_stood_still, Rule::Accepted, || {
        format!("the shutdown took {took:?}")
    });
    if has_stood_still {
        ticks.may_be_lost.set(true);
    }
    expect_released(process, outcome);
}

fn expect_released(process: usize, shutdown: Result<(), LockError>) {
    let sim = sim();
    let Err(error) = shutdown else { return };
    let is_owing = error.to_string().contains("has not confirmed");
    let has_asked = !sim.network.connections_of(process).is_empty();
    let has_stood_still = !sim.tasks.paused_until(Thread::callers(process)).is_zero();
    sim.require(!is_owing || has_asked || has_stood_still, Rule::NothingOwed, || error.to_string());
    // Work that cannot be stopped may release its lock just when the shutdown gives up.
    let has_cause = sim.faults.before(&sim.plan, process, sim.now()).has_fault()
        || sim.judge.borrow().has_outlived_shutdown(process);
    sim.require(!is_owing || has_cause, Rule::NothingLeft, || error.to_string());
}

/// Waits until all that was begun may have ended by itself, and checks that it has.
async fn expect_nothing_left() {
    let sim = sim();
    let plan = &sim.plan;
    let keys = || KEYS[..plan.keys].iter().chain(&[JOB, LEADER]).copied();
    let kept_until = || keys().map(|key| sim.judge.borrow_mut().key(key).kept_until).max();
    let mut end = kept_until().unwrap_or_default().max(sim.now()) + plan.grace() * 2;
    if !sim.faults.is_calm() {
        // A place in a queue lasts for 15 s. A tick's claim is released until it has ended.
        let claim = if plan.has(Feature::Jobs) { ms(320_000) } else { Duration::ZERO };
        let longest = claim.max(plan.longest_lease());
        end = end.max(sim.faults.last_end()) + longest * 2 + ms(20_000);
    }
    note!("all users are done");
    sleep(end - sim.now()).await;
    // The last tick of a job may have been cut off after `end` was chosen.
    let settled_at = kept_until().unwrap_or_default() + plan.grace() * 2;
    if settled_at > end {
        sleep(settled_at.saturating_sub(sim.now())).await;
    }
    for key in keys() {
        let store = sim.store.borrow();
        let (holders, has_queue) = (store.holders(key, sim.now()), store.has_queue(key, sim.now()));
        sim.require(holders.is_empty(), Rule::NothingLeft, || format!("{key} has {holders:?}"));
        sim.require(!has_queue, Rule::NothingLeft, || format!("{key} has a queue"));
    }
    for process in living() {
        let is_quiet = sim.judge.borrow().is_quiet(process);
        sim.require(is_quiet, Rule::NothingLeft, || {
            format!("p{process} holds, awaits or owes a lock")
        });
        let (client, has_ended) = (sim.client(process), Rc::new(Notify::new()));
        let ending = Rc::clone(&has_ended);
        sim.tasks.spawn(Some(Thread::callers(process)), async move {
            expect_recovery(&client).await;
            ending.notify_one();
        });
        has_ended.notified().await;
    }
    sim.clients.take();
    // A release that may come too early is repeated until its lease has ended.
    sleep(ms(30_000) + plan.longest_lease() * 2).await;
    let running =
        sim.tasks.threads().into_iter().find(|it| living().any(|alive| alive == it.process));
    sim.require(running.is_none(), Rule::NothingLeft, || {
        format!("{running:?} outlives its client")
    });
}

/// Each client gets a lock again, though it may first have to find out that its connections are dead.
async fn expect_recovery(client: &LockClient) {
    let sim = sim();
    let request = client.lock(LockKey::literal(KEYS[0])).wait(ms(60_000));
    let outcome = request.run(async |_| ()).await;
    if let Some(error) = outcome.err().filter(|error| error.kind() != LockErrorKind::ShutDown) {
        sim.require(false, Rule::NothingLeft, || format!("after all faults: {error}"));
    }
}

impl Queue {
    fn post(&self, message: Message) {
        self.messages.borrow_mut().push(message);
        self.posted.notify_one();
    }
}

pub(crate) const KEYS: [&str; 3] = ["a", "b", "c"];
