//! A leader and a job, for which each process stands.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use distlock::LockKey;
use distlock::jobs::{Term, Tick};
use distlock::tasks::LockScope;
use futures_util::FutureExt;
use tokio::time::sleep;

use crate::causes::expect_cause;
use crate::judge::Rule;
use crate::plan::ms;
use crate::settling::{self, Statement};
use crate::steps::{expect_cause_in, take_token, use_lock};
use crate::store::EPOCH;
use crate::tasks::Thread;
use crate::world::{note, sim};

/// What the jobs of all processes have done. Ticks are counted from the start of the run.
#[derive(Default)]
pub(crate) struct Ticks {
    begun: RefCell<BTreeSet<Duration>>,
    /// Each with the process that has finished it.
    finished: RefCell<BTreeMap<Duration, usize>>,
    /// When each process began to drain.
    pub(crate) drains: RefCell<BTreeMap<usize, Duration>>,
    /// Whether a process was shut down without waiting for its tick.
    pub(crate) may_be_lost: Cell<bool>,
}

/// Leads whenever `process` is elected. Some terms fail, and the others last. Every second term
/// leaves a helper task behind.
pub(crate) async fn lead(process: usize) {
    let sim = sim();
    let leader = sim.client(process).leader(LockKey::literal(LEADER));
    let terms = Cell::new(0);
    let led = leader.lease(sim.dice.pick(&sim.plan.leases)).run(async |term| {
        note!("leads as {}", term.owner());
        sim.restarts.expect_no_earlier_holder(process, LEADER, &[term.owner().into()]);
        sim.judge.borrow_mut().bodies += 1;
        take_token(&term).await;
        use_lock(&term).await;
        if sim.dice.one_in(3) {
            term.stopping().await;
            let is_stopping = sim.stopping.borrow().contains(&format!("p{process}"));
            sim.require(is_stopping || term.is_lost(), Rule::NoLoss, || {
                "a term ends before the shutdown".to_owned()
            });
        }
        if terms.replace(terms.get() + 1) % 2 == 1 {
            leave_helper_behind(process, term);
        }
        Err::<(), _>(std::io::Error::other("the work failed"))
    });
    expect_cause(&led.await, sim.now());
}

/// Spawns a task that keeps the lock of `term`, whose work is about to fail.
fn leave_helper_behind(process: usize, term: Term) {
    note!("spawns a helper of {}", term.owner());
    let owner = term.owner().to_owned();
    let helper = LockScope::current().instrument(async move {
        let is_told = term.is_stopping() && term.stopping().now_or_never().is_some();
        sim().require(is_told, Rule::NothingLeft, || {
            "a helper is not told that the leader's work has failed".to_owned()
        });
        // Briefly, because the end of a run does not wait for this task.
        sleep(sim().plan.time(&sim().dice, LONGEST_WORK)).await;
    });
    sim()
        .tasks
        .spawn(Some(Thread::callers(process)), helper.map(move |it| expect_cause_in(&it, &owner)));
}

/// Runs the job at those ticks that fall to `process`.
///
/// With `until_done`, a changed schedule joins the first one after a while, as in a deploy, and the process also
/// runs recent ticks through `run_for`.
pub(crate) async fn serve_ticks(process: usize, ticks: Rc<Ticks>) {
    let sim = sim();
    let job = sim.client(process).job(LockKey::literal(JOB));
    let job = job.lease(sim.dice.pick(&sim.plan.leases));
    let job = job.__clock(|| UNIX_EPOCH + EPOCH + crate::world::sim().now());
    let job = if sim.plan.is_until_done { job.until_done(WINDOW) } else { job };
    let follow = async |period: Duration, deployed_at: Duration| {
        let served = job.clone().every(period).run(async |tick| {
            // By default, a tick may be half a period late.
            let is_own = tick.instant() + period / 2 > UNIX_EPOCH + EPOCH + deployed_at;
            // A changed schedule finishes a tick that the first one has claimed.
            let since_start = tick.instant().duration_since(UNIX_EPOCH + EPOCH);
            let may_run =
                is_own || since_start.is_ok_and(|it| it.as_secs().is_multiple_of(PERIOD.as_secs()));
            sim.require(may_run, Rule::Ticks, || format!("{tick:?} is older than its schedule"));
            work(process, &ticks, tick).await
        });
        expect_cause(&served.await, sim.now());
    };
    if !sim.plan.is_until_done {
        return follow(PERIOD, Duration::ZERO).await;
    }
    let change = async {
        sleep(CHANGED_AT).await;
        follow(PERIOD / 2, CHANGED_AT - sim.plan.grace()).await;
    };
    let repair = async {
        for count in (1..).step_by(3).take(REPAIRS) {
            sleep((PERIOD * count + sim.dice.up_to(PERIOD)).saturating_sub(sim.now())).await;
            let (job, instant) = (job.clone().every(PERIOD), UNIX_EPOCH + EPOCH + PERIOD * count);
            expect_cause(
                &job.run_for(instant, |tick| work(process, &ticks, tick)).await,
                sim.now(),
            );
        }
    };
    tokio::join!(follow(PERIOD, Duration::ZERO), change, repair);
}

/// With `until_done`, every third tick fails once.
async fn work(process: usize, ticks: &Ticks, tick: Tick) -> Result<(), &'static str> {
    let sim = sim();
    let at = tick.instant().duration_since(UNIX_EPOCH + EPOCH).unwrap_or_default();
    note!("runs the tick of {at:?}");
    sim.judge.borrow_mut().bodies += 1;
    let is_first = ticks.begun.borrow_mut().insert(at);
    let may_repeat = if sim.plan.is_until_done {
        // A fault or the end of a shutdown can come between a success and its mark, and a restart loses
        // that mark. A fault of any other process is no excuse.
        let finisher = ticks.finished.borrow().get(&at).copied();
        let is_leaving = |finisher| ticks.drains.borrow().contains_key(&finisher);
        let has_failed = |it| sim.faults.during(&sim.plan, it, at..=sim.now()).has_fault();
        finisher.is_none_or(|it| is_leaving(it) || has_failed(it))
            || sim.restarts.has_struck_since(at)
    } else {
        // A restart loses the tick's claim.
        is_first || sim.restarts.has_struck_since(at)
    };
    sim.require(may_repeat, Rule::Ticks, || format!("the tick of {at:?} runs twice"));
    let is_wanted = ticks.drains.borrow().get(&process).is_none_or(|drain| at <= *drain);
    sim.require(is_wanted, Rule::Ticks, || {
        format!("the tick of {at:?} is claimed after the drain")
    });
    let lands_at = sim.judge.borrow_mut().key(JOB).landing.for_holders;
    settling::expect_no_statement(JOB, lands_at);
    sim.restarts.expect_no_earlier_holder(process, JOB, &[tick.owner().into()]);
    let mut statement = Statement::new(process, at, &[JOB], vec![JOB], &tick);
    statement.note_poll();
    sleep(sim.plan.time(&sim.dice, LONGEST_WORK)).await;
    statement.complete();
    if sim.plan.is_until_done && is_first && at.as_secs().is_multiple_of(3 * PERIOD.as_secs()) {
        return Err("the work failed");
    }
    ticks.finished.borrow_mut().insert(at, process);
    Ok(())
}

/// Checks that each tick up to now has run, or is about to.
pub(crate) fn expect_all(ticks: &Ticks) {
    let sim = sim();
    let window = if sim.plan.is_until_done { WINDOW } else { Duration::ZERO };
    let due = (1..)
        .map(|count| PERIOD * count)
        .take_while(|at| *at + window + LONGEST_WORK + sim.plan.grace() < sim.now());
    for at in due {
        sim.require(ticks.finished.borrow().contains_key(&at), Rule::Ticks, || {
            format!("the tick of {at:?} is lost")
        });
    }
}

pub(crate) const JOB: &str = "job";
pub(crate) const LEADER: &str = "leader";

pub(crate) const PERIOD: Duration = Duration::from_secs(2);
const WINDOW: Duration = Duration::from_secs(8);

/// The changed schedule then has past ticks within its window, some of which the first schedule has claimed.
const CHANGED_AT: Duration = ms(5_700);
const REPAIRS: usize = 4;
const LONGEST_WORK: Duration = ms(100);
