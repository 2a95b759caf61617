//! Instances of a job in paused time, with the events of a bad night: deploys, crashes and outages.

use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use distlock::jobs::{Job, Tick};
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError};
use testkit::Store;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use crate::common::{Inside, literal};

pub(super) const KEY: &str = "invoices";
/// The key of the schedule `every(DAY)`.
pub(super) const SCHEDULE_KEY: &str = "invoices:d2d6186f:since";
pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const MINUTE: Duration = Duration::from_mins(1);
pub(super) const HOUR: Duration = Duration::from_hours(1);
pub(super) const DAY: Duration = Duration::from_hours(24);

/// A tick of every schedule, since the epoch.
pub(super) const MIDNIGHT: Duration = Duration::from_hours(24 * 1_200);

/// A store, a clock that starts one second before [`MIDNIGHT`], and the record of all runs.
#[derive(Clone)]
pub(super) struct Night {
    pub(super) store: Store,
    start: Instant,
    /// How long a run takes.
    length: Duration,
    books: Arc<Mutex<Books>>,
    pub(super) inside: Inside,
}

#[derive(Default)]
struct Books {
    runs: Vec<Run>,
    is_database_down: bool,
}

/// Its times count from midnight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) instance: usize,
    pub(super) tick: Duration,
    pub(super) began_at: Duration,
    pub(super) is_complete: bool,
}

pub(super) struct Instance {
    pub(super) locks: LockClient,
    running: JoinHandle<Result<(), LockError>>,
}

impl Night {
    pub(super) fn new(length: Duration) -> Self {
        Self::on(Store::memory(), length)
    }

    pub(super) fn on(store: Store, length: Duration) -> Self {
        let (books, inside) = Default::default();
        Self { store, start: Instant::now(), length, books, inside }
    }

    /// A daily job on this night's clock.
    pub(super) fn job(&self, locks: &LockClient) -> Job {
        self.unscheduled_job(locks).every(DAY)
    }

    fn unscheduled_job(&self, locks: &LockClient) -> Job {
        let start = self.start;
        locks.job(literal(KEY)).__clock(move || UNIX_EPOCH + MIDNIGHT - SECOND + start.elapsed())
    }

    pub(super) fn start(&self, number: usize, set_up: impl FnOnce(Job) -> Job) -> Instance {
        self.start_unscheduled(number, |job| set_up(job.every(DAY)))
    }

    pub(super) fn start_unscheduled(
        &self,
        number: usize,
        set_up: impl FnOnce(Job) -> Job,
    ) -> Instance {
        let (night, locks) = (self.clone(), self.store.client());
        let running =
            set_up(self.unscheduled_job(&locks)).run(move |tick| night.clone().work(number, tick));
        Instance { locks, running: tokio::spawn(running) }
    }

    /// Starts an instance and stops it again before midnight, so that the job is older than that tick.
    pub(super) async fn deploy_briefly(&self, set_up: impl FnOnce(Job) -> Job) {
        let instance = self.start(usize::MAX, set_up);
        sleep(SECOND / 2).await;
        instance.stop().await;
    }

    /// Fails at its end if the database is down. It never asks whether to stop.
    pub(super) async fn work(self, instance: usize, tick: Tick) -> Result<(), &'static str> {
        let (_visit, began_at) = (self.inside.enter(), self.now());
        let since_midnight = tick.instant().duration_since(UNIX_EPOCH + MIDNIGHT);
        let tick = since_midnight.expect("no tick before midnight runs");
        let index = {
            let runs = &mut self.books.lock().unwrap().runs;
            runs.push(Run { instance, tick, began_at, is_complete: false });
            runs.len() - 1
        };
        sleep(self.length).await;
        let mut books = self.books.lock().unwrap();
        books.runs[index].is_complete = !books.is_database_down;
        if books.is_database_down { Err("no database") } else { Ok(()) }
    }

    pub(super) fn now(&self) -> Duration {
        self.start.elapsed().saturating_sub(SECOND)
    }

    pub(super) async fn until(&self, since_midnight: Duration) {
        sleep_until(self.start + SECOND + since_midnight).await;
    }

    pub(super) fn runs(&self) -> Vec<Run> {
        self.books.lock().unwrap().runs.clone()
    }

    /// The ticks of the runs that have completed.
    pub(super) fn completed(&self) -> Vec<Duration> {
        self.runs().iter().filter(|run| run.is_complete).map(|run| run.tick).collect()
    }

    pub(super) fn set_database_down(&self, is_down: bool) {
        self.books.lock().unwrap().is_database_down = is_down;
    }

    pub(super) async fn outage(&self, length: Duration) {
        let nodes = match &self.store {
            Store::Memory(node) => std::slice::from_ref(node),
            Store::Quorum(nodes) => &nodes[..],
            _ => unreachable!("only these stores have paused time"),
        };
        nodes.iter().for_each(MemoryStore::go_down);
        sleep(length).await;
        nodes.iter().for_each(MemoryStore::come_up);
    }

    /// Ends an instance as `kill -9` does: what it holds stays in the store until it expires.
    pub(super) async fn crash(&self, instance: Instance) {
        let mut left = Vec::new();
        for holder in instance.locks.held().holders() {
            let key = holder.key().to_owned();
            left.extend(self.store.remaining(&key).await.map(|ttl| (key, ttl)));
        }
        instance.running.abort();
        match instance.running.await {
            Ok(ended) => ended.unwrap(),
            Err(error) => assert!(error.is_cancelled(), "{error}"),
        }
        for (key, ttl) in left {
            self.store.put_foreign(&key, "crashed", Some(ttl)).await;
        }
    }
}

impl Instance {
    /// Stops the instance as a deploy does, and returns when its process would exit.
    pub(super) async fn stop(self) {
        let server = |_| async { Ok::<(), LockError>(()) };
        if let Err(error) = self.locks.serve(async {}, 25 * SECOND, server).await {
            assert!(error.to_string().starts_with("the shutdown cut short"), "{error}");
        }
        self.ends().await;
    }

    pub(super) async fn ends(self) {
        self.running.await.unwrap().unwrap();
    }
}
