//! The work of a job or a leader may borrow, and need not be `Send`. If it is `Send`, so is the call.

use std::cell::Cell;
use std::future::{Ready, ready};
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use distlock::LockClient;
use distlock::jobs::Job;
use tokio::task::yield_now;

use crate::common::{due_at, literal};

/// A job whose only tick is due.
fn job(locks: &LockClient, key: &str) -> Job {
    due_at(locks.job(literal(key)), UNIX_EPOCH + TICK)
}

#[tokio::test(start_paused = true)]
async fn work_that_borrows_and_is_not_send_runs() {
    let (locks, runs) = (LockClient::in_memory(), Rc::new(Cell::new(0)));
    let count = async || {
        yield_now().await;
        runs.update(|runs| runs + 1);
    };

    job(&locks, "run").run(|_| count()).await.unwrap();
    job(&locks, "run_once").run_once(|_| count()).await.unwrap();
    job(&locks, "run_for").run_for(UNIX_EPOCH + TICK, |_| count()).await.unwrap();
    locks.leader(literal("leader")).run(|_| count()).await.unwrap();

    assert_eq!(runs.get(), 4);
}

/// The work is not `Sync`, and what it returns is not `Send`.
#[tokio::test(start_paused = true)]
async fn call_is_send_if_its_work_is() {
    fn work<A>() -> impl FnMut(A) -> Ready<()> + Send {
        let runs = Cell::new(0);
        move |_| {
            runs.update(|runs| runs + 1);
            ready(())
        }
    }
    async fn not_send<A>(_: A) -> Result<Rc<()>, String> {
        Ok(Rc::new(()))
    }
    let locks = LockClient::in_memory();
    job(&locks, "spawn").spawn(not_send);
    locks.leader(literal("spawned leader")).spawn(not_send);

    let calls = tokio::spawn(async move {
        job(&locks, "run").run(work()).await?;
        job(&locks, "run_once").run_once(work()).await?;
        job(&locks, "run_for").run_for(UNIX_EPOCH + TICK, not_send).await?;
        locks.leader(literal("leader")).run(not_send).await?;
        locks.shutdown(TICK).await
    });

    calls.await.unwrap().unwrap();
}

const TICK: Duration = Duration::from_hours(24);
