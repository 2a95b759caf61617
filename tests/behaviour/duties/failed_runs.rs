//! When a job's run counts as failed, and what becomes of the tasks that it has spawned.

use std::time::SystemTime;

use distlock::LockClient;
use distlock::jobs::{Job, TickOutcome};
use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use testkit::{eventually_blocking, woken_within};
use tokio::sync::oneshot;
use tokio::task::block_in_place;
use tokio::time::timeout;

use crate::common::{ANSWERED, LONG, LockText, due_at, literal};

#[tokio::test(start_paused = true)]
async fn tasks_of_a_failed_run_are_asked_to_stop_and_then_another_instance_runs_the_job() {
    for panics in [false, true] {
        let store = MemoryStore::new();
        let (failing, other) = (client(&store), client(&store));
        let (tell, has_stopped) = oneshot::channel();

        let first_tick = SystemTime::now();
        let job = due_at(failing.job(literal("job")), first_tick);
        let run = job.run_once(async |tick| {
            tokio::spawn(LockScope::current().instrument(async move {
                tick.stopping().await;
                tell.send(!tick.is_lost()).unwrap();
            }));
            assert!(!panics, "as the test wants");
            Err::<(), _>("no database")
        });

        assert_eq!(run.await.unwrap(), TickOutcome::Failed);
        assert_eq!(woken_within(LONG, has_stopped).await, Ok(Ok(true)), "it stops under the lock");
        let next = due_at(other.job(literal("job")), first_tick + LONG);
        assert_eq!(next.run_once(async |_| ()).await.unwrap(), TickOutcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_of_a_successful_run_are_not_asked_to_stop() {
    let (locks, (tell, told)) = (LockClient::in_memory(), oneshot::channel());

    let job = job_due_now(&locks);
    let run = job.run_once(async |tick| {
        tell.send(LockScope::current().instrument(async move { tick.stopping().await })).unwrap();
    });

    assert_eq!(run.await.unwrap(), TickOutcome::Done);
    let mut task = Box::pin(told.await.unwrap());
    timeout(LONG, &mut task).await.unwrap_err();
    assert!(locks.on("job").try_acquire().await.unwrap().is_none(), "the task keeps the lock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn synchronous_run_that_returns_because_its_lock_has_ended_has_failed() {
    let job = job_due_now(&LockClient::in_memory()).max_hold(ANSWERED);

    let run = job.run_once(async |tick| {
        block_in_place(|| eventually_blocking("the lock ends", LONG, || tick.is_stopping()));
    });

    assert_eq!(run.await.unwrap(), TickOutcome::Failed);
}

/// `extend` finds the loss, so the work returns in the very poll in which the lock ends.
#[tokio::test(start_paused = true)]
async fn run_that_returns_because_of_a_loss_has_failed() {
    let store = MemoryStore::new();
    let job = job_due_now(&client(&store));

    let run = job.run_once(async |tick| {
        store.lose(tick.key());
        tick.extend(LONG).await.unwrap_err();
    });

    assert_eq!(run.await.unwrap(), TickOutcome::Failed);
}

fn client(store: &MemoryStore) -> LockClient {
    LockClient::builder().memory_store(store.clone()).build().unwrap()
}

fn job_due_now(locks: &LockClient) -> Job {
    due_at(locks.job(literal("job")), SystemTime::now())
}
