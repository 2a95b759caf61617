//! The recipe that runs again after a change, and the simpler attributes that miss the last change.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind, LockKey, distributed_lock};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use testkit::{RedisServer, patient};
use tokio::sync::{Notify, Semaphore};
use tokio::time::sleep;

use crate::printed::rerun::{Index, after_change, rebuild};
use crate::printed::service::Error;

#[tokio::test(start_paused = true)]
async fn changes_during_a_run_cause_one_more_run_on_each_instance() {
    for count in 1..=3 {
        let (instances, index) = (instances(count), Arc::new(Slow::default()));

        for locks in instances.iter().cycle().take(30) {
            index.data.fetch_add(1, SeqCst);
            after_change(locks.clone(), Arc::clone(&index));
            sleep(RUN / 100).await;
        }
        sleep(RUN * 10).await;

        assert_eq!(index.built.load(SeqCst), 30, "{count} instances");
        assert_eq!(index.runs.load(SeqCst), 1 + count, "{count} instances");
    }
}

/// The last change comes during each run, at each hand-over between two runs, and after all of them.
#[tokio::test(start_paused = true)]
async fn last_change_is_seen_whenever_and_wherever_it_comes() {
    for (quarters, last) in (0..=16).flat_map(|quarters| [(quarters, 0), (quarters, 1)]) {
        let (instances, index) = (instances(2), Arc::new(Slow::default()));
        let change = |instance: usize| {
            index.data.fetch_add(1, SeqCst);
            after_change(instances[instance].clone(), Arc::clone(&index));
        };

        [0, 0, 1, 0, 1].into_iter().for_each(change);
        sleep(RUN * quarters / 4).await;
        change(last);
        sleep(RUN * 10).await;

        assert_eq!(index.built.load(SeqCst), 6, "after {quarters} quarters, on instance {last}");
    }
}

#[tokio::test]
async fn changes_on_two_instances_of_redis_are_seen() {
    let redis = RedisServer::start();
    let instances = [(); 2].map(|()| patient(redis.url()).build().unwrap());
    let index = Arc::new(Gated {
        counts: Slow::default(),
        has_read: Notify::new(),
        may_write: Semaphore::new(0),
    });
    after_change(instances[0].clone(), Arc::clone(&index));
    index.has_read.notified().await;

    index.counts.data.store(1, SeqCst);
    let calls = instances.iter().cycle().take(10).map(|locks| rebuild(locks, &index));
    let mut calls: FuturesUnordered<_> = calls.collect();
    // At least three calls of each instance are refused. Besides its one waiter, an instance may
    // have a call that is still asking the store whether the lock is free.
    for _ in 0..6 {
        calls.next().await.unwrap().unwrap();
    }
    assert_eq!(index.counts.runs.load(SeqCst), 1);
    index.may_write.add_permits(11);
    while let Some(outcome) = calls.next().await {
        outcome.unwrap();
    }

    assert_eq!(index.counts.built.load(SeqCst), 1);
}

/// In a rolling deploy, the new instance has made its call at startup before the old one stops.
#[tokio::test(start_paused = true)]
async fn last_change_before_a_shutdown_is_seen_or_serve_fails() {
    for (grace, is_enough) in [(RUN * 3, true), (RUN * 3 / 2, false)] {
        let (instances, index) = (instances(2), Arc::new(Slow::default()));
        let [old, new] = &instances[..] else { unreachable!() };
        after_change(new.clone(), Arc::clone(&index));
        let change_and_stop = async {
            sleep(RUN / 10).await;
            index.data.store(1, SeqCst);
            after_change(old.clone(), Arc::clone(&index));
            sleep(RUN / 10).await;
        };

        let served = old.serve(change_and_stop, grace, |closing| closing.map(Ok::<(), ()>)).await;
        sleep(RUN * 10).await;

        assert_eq!(index.built.load(SeqCst) == 1, is_enough, "{grace:?}");
        assert_eq!(served.is_ok(), is_enough, "{grace:?}: {served:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_call_runs_after_a_panic_and_after_a_hang_that_max_hold_ends() {
    struct Broken(bool);
    impl Index for Broken {
        async fn rebuild(&self) -> Result<(), Error> {
            sleep(RUN).await;
            let Self(hangs) = *self;
            if hangs { std::future::pending().await } else { panic!("the rebuild has a bug") }
        }
    }
    for hangs in [false, true] {
        let locks = LockClient::builder().url("memory:").max_hold(RUN * 3).build().unwrap();
        let index = Arc::new(Slow::default());
        after_change(locks.clone(), Broken(hangs));
        sleep(RUN / 2).await;

        index.data.store(1, SeqCst);
        after_change(locks, Arc::clone(&index));
        sleep(RUN * 10).await;

        assert_eq!(index.built.load(SeqCst), 1, "hangs: {hangs}");
    }
}

#[tokio::test(start_paused = true)]
async fn waiter_that_gives_up_is_an_error() {
    let (instances, index) = (instances(2), Arc::new(Slow::default()));
    let _guard = instances[1].lock(LockKey::literal("search:rebuild")).acquire().await.unwrap();

    let Err(Error::Other(error)) = rebuild(&instances[0], &index).await else { panic!("no error") };

    assert_eq!(error.downcast::<distlock::LockError>().unwrap().kind(), LockErrorKind::Timeout);
}

#[tokio::test(start_paused = true)]
async fn control_that_skips_a_busy_lock_misses_the_last_change() {
    #[distributed_lock(key = "search:rebuild", client = locks, wait = "0s", if_busy = Ok(()))]
    async fn skip(locks: &LockClient, index: &Arc<Slow>) -> Result<(), Error> {
        index.rebuild().await
    }

    assert!(misses_a_change_during_a_run(skip).await);
}

#[tokio::test(start_paused = true)]
async fn control_whose_waiter_times_out_as_busy_misses_the_last_change() {
    #[distributed_lock(key = "search:rebuild", client = locks, max_waiters = 1, if_busy = Ok(()))]
    async fn wait_briefly(locks: &LockClient, index: &Arc<Slow>) -> Result<(), Error> {
        index.rebuild().await
    }

    assert!(misses_a_change_during_a_run(wait_briefly).await);
}

async fn misses_a_change_during_a_run(
    call: impl AsyncFn(&LockClient, &Arc<Slow>) -> Result<(), Error>,
) -> bool {
    let (locks, index) = (LockClient::in_memory(), Arc::new(Slow::default()));
    let change = async {
        sleep(RUN / 2).await;
        index.data.store(1, SeqCst);
        call(&locks, &index).await
    };
    tokio::try_join!(call(&locks, &index), change).unwrap();
    index.built.load(SeqCst) == 0
}

fn instances(count: u32) -> Vec<LockClient> {
    let store = MemoryStore::new();
    (0..count).map(|_| LockClient::builder().memory_store(store.clone()).build().unwrap()).collect()
}

/// An index whose rebuild takes `RUN` between its read and its write.
#[derive(Default)]
struct Slow {
    /// The version of the data.
    data: AtomicU32,
    /// The version from which the index was last built.
    built: AtomicU32,
    runs: AtomicU32,
}

impl Slow {
    async fn run(&self, pause: impl Future<Output = ()>) -> Result<(), Error> {
        self.runs.fetch_add(1, SeqCst);
        let read = self.data.load(SeqCst);
        pause.await;
        self.built.store(read, SeqCst);
        Ok(())
    }
}

impl Index for Arc<Slow> {
    async fn rebuild(&self) -> Result<(), Error> {
        self.run(sleep(RUN)).await
    }
}

/// An index whose rebuild writes when the test lets it.
struct Gated {
    counts: Slow,
    has_read: Notify,
    may_write: Semaphore,
}

impl Index for Arc<Gated> {
    async fn rebuild(&self) -> Result<(), Error> {
        let pause = async {
            self.has_read.notify_one();
            self.may_write.acquire().await.unwrap().forget();
        };
        self.counts.run(pause).await
    }
}

/// Longer than the default `wait` and the default `lease`.
const RUN: Duration = Duration::from_secs(20);
