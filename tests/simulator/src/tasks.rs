//! Polls the tasks of all processes, one at a time, in an order that the seed decides.
//!
//! tokio provides only the clock and the timers. Where the library spawns a task, tokio gets a stand-in
//! that ends with it, and whose abort drops it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use futures_util::task::AtomicWaker;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::judge::Rule;
use crate::world::{Simulation, try_sim};

#[derive(Default)]
pub(crate) struct Tasks {
    all: RefCell<BTreeMap<u64, Task>>,
    spawned: Cell<u64>,
    woken: Arc<Woken>,
    running: Cell<Option<Thread>>,
    /// Until when each thread stands still.
    paused: RefCell<BTreeMap<Thread, Duration>>,
}

/// One of the two threads of a process: that of its callers, or that of its client's driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Thread {
    pub(crate) process: usize,
    is_driver: bool,
}

struct Task {
    /// `None` for the first task, which directs the run.
    thread: Option<Thread>,
    future: LocalBoxFuture<'static, ()>,
    waker: Waker,
}

#[derive(Default)]
struct Woken {
    ids: Mutex<BTreeSet<u64>>,
    scheduler: AtomicWaker,
}

struct TaskWaker(u64, Arc<Woken>);

/// Calls a waker in the name of its thread. Otherwise a timer would call it outside of any thread,
/// and the task that it spawns would run on in a frozen process.
struct ThreadWaker(Option<Thread>, Waker);

impl Tasks {
    pub(crate) fn spawn(&self, thread: Option<Thread>, future: impl Future<Output = ()> + 'static) {
        let id = self.spawned.replace(self.spawned.get() + 1);
        let waker = Waker::from(Arc::new(TaskWaker(id, Arc::clone(&self.woken))));
        waker.wake_by_ref();
        self.all.borrow_mut().insert(id, Task { thread, future: Box::pin(future), waker });
    }

    /// Makes `task` a task of the running thread, and returns its stand-in.
    pub(crate) fn adopt(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let (mut is_running, ended) = oneshot::channel::<()>();
        self.spawn(self.running(), async move {
            tokio::select! {
                biased;
                () = is_running.closed() => {}
                () = task => {}
            }
        });
        Box::pin(ended.map(drop))
    }

    pub(crate) fn adopt_waker(&self, waker: Waker) -> Waker {
        Waker::from(Arc::new(ThreadWaker(self.running(), waker)))
    }

    pub(crate) fn running(&self) -> Option<Thread> {
        self.running.get()
    }

    /// The threads that have tasks, besides the running task.
    pub(crate) fn threads(&self) -> Vec<Thread> {
        self.all.borrow().values().filter_map(|task| task.thread).collect()
    }

    pub(crate) fn pause(&self, thread: Thread, until: Duration) {
        let mut paused = self.paused.borrow_mut();
        let known = paused.entry(thread).or_default();
        *known = until.max(*known);
    }

    /// When the last pause of `thread` ends.
    pub(crate) fn paused_until(&self, thread: Thread) -> Duration {
        self.paused.borrow().get(&thread).copied().unwrap_or_default()
    }

    pub(crate) fn is_alive(&self, process: usize) -> bool {
        self.paused_until(Thread::callers(process)) < Duration::MAX
    }

    /// Takes steps until the first task has ended or a rule is broken. Returns their number.
    pub(crate) async fn run(&self, sim: &Simulation) -> u64 {
        let (mut steps, mut steps_now) = (0, 0);
        let mut timer = pin!(sleep(Duration::ZERO));
        poll_fn(|context| {
            self.woken.scheduler.register(context.waker());
            let before = sim.now();
            sim.read_clock();
            if sim.now() > before {
                steps_now = 0;
                sim.judge.borrow_mut().check(sim);
            }
            if sim.has_failed() || !self.all.borrow().contains_key(&0) {
                return Poll::Ready(());
            }
            if self.step(sim) {
                (steps, steps_now) = (steps + 1, steps_now + 1);
                let text = || format!("{steps} steps, {steps_now} of them in this millisecond");
                sim.require(steps < MOST_STEPS && steps_now < MOST_STEPS / 50, Rule::Steps, text);
            } else {
                timer.as_mut().reset(sim.instant(self.next_due(sim)));
                if timer.as_mut().poll(context).is_pending() {
                    return Poll::Pending;
                }
            }
            // Back to tokio, which polls the stand-ins, and gives the next task a fresh budget.
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
        steps
    }

    /// Drops all tasks. Returns whether there were any.
    pub(crate) fn clear(&self) -> bool {
        !self.all.take().is_empty()
    }

    /// Polls one task, or lets one message arrive. Returns `false` if there is nothing to do now.
    fn step(&self, sim: &Simulation) -> bool {
        let ready: Vec<_> = {
            let (all, mut woken) = (self.all.borrow(), self.woken.ids.lock().unwrap());
            woken.retain(|id| all.contains_key(id));
            let may_run = |thread| self.paused_until(thread) <= sim.now();
            woken.iter().copied().filter(|id| all[id].thread.is_none_or(may_run)).collect()
        };
        let choices = ready.len() + usize::from(sim.network.next_due() <= sim.now());
        if choices == 0 {
            return false;
        }
        let stepped = catch_unwind(AssertUnwindSafe(|| match ready.get(sim.dice.below(choices)) {
            Some(id) => self.poll(sim, *id),
            None => sim.network.deliver_next(),
        }));
        sim.require(stepped.is_ok(), Rule::NoPanic, || "a task panicked: see above".to_owned());
        true
    }

    fn poll(&self, sim: &Simulation, id: u64) {
        self.woken.ids.lock().unwrap().remove(&id);
        let mut task = self.all.borrow_mut().remove(&id).expect("only tasks that exist are ready");
        let thread = task.thread;
        self.running.set(thread);
        if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_pending() {
            self.all.borrow_mut().insert(id, task);
        } else {
            drop(task);
        }
        thread.into_iter().for_each(|thread| sim.look_into(thread));
        self.running.set(None);
    }

    /// When a message arrives or a pause ends. tokio knows of the tasks' own timers.
    fn next_due(&self, sim: &Simulation) -> Duration {
        let ends = self.paused.borrow().values().copied().filter(|end| *end > sim.now()).min();
        ends.unwrap_or(Duration::MAX).min(sim.network.next_due()).min(sim.now() + IDLE_STEP)
    }
}

impl Thread {
    pub(crate) fn callers(process: usize) -> Self {
        Self { process, is_driver: false }
    }

    pub(crate) fn driver(process: usize) -> Self {
        Self { process, is_driver: true }
    }
}

impl fmt::Display for Thread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}{}", self.process, if self.is_driver { " driver" } else { "" })
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.1.ids.lock().unwrap().insert(self.0);
        self.1.scheduler.wake();
    }
}

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        let Some(sim) = try_sim() else { return self.1.wake_by_ref() };
        let before = sim.tasks.running.replace(self.0);
        self.1.wake_by_ref();
        sim.tasks.running.set(before);
    }
}

const MOST_STEPS: u64 = 500_000;

const IDLE_STEP: Duration = Duration::from_hours(1);
