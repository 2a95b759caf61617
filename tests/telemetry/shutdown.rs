//! A shutdown that cuts no work short logs no warning.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use distlock::tasks::Closing;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use tokio::time::sleep;

use crate::log::warnings;

const GRACE: Duration = Duration::from_secs(25);
const SECOND: Duration = Duration::from_secs(1);

#[distributed_lock(key = "charge", client = locks)]
async fn charge_and_ship(locks: LockClient) -> Result<(), LockError> {
    sleep(2 * SECOND).await;
    ship(&locks).await
}

#[distributed_lock(key = "ship", client = locks)]
async fn ship(locks: &LockClient) -> Result<(), LockError> {
    Ok(())
}

/// Stops a server after one second. The server does not wait for any task, as for a WebSocket's.
async fn serve(locks: &LockClient) {
    let server = async |closing: Closing| {
        closing.await;
        Ok::<_, Infallible>(())
    };
    locks.serve(sleep(SECOND), GRACE, server).await.unwrap();
}

fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, LockError>) {
    assert_eq!(outcome.unwrap_err().kind(), LockErrorKind::ShutDown);
}

#[tokio::test(start_paused = true)]
async fn task_that_serve_does_not_wait_for_gets_its_second_lock() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let locks = LockClient::in_memory();
    let message = tokio::spawn(charge_and_ship(locks.clone()));

    serve(&locks).await;

    message.await.unwrap().unwrap();
    assert_eq!(*warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn begun_work_can_ask_for_a_lock_in_every_way() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let (locks, key) = (LockClient::in_memory(), LockKey::literal);
    let detached = locks.lock(key("d")).acquire().await.unwrap().detach(GRACE).await.unwrap();
    let guard = locks.lock(key("outer")).acquire().await.unwrap();
    let work = async {
        let asking = async {
            guard.stopping().await;
            assert!(locks.lock(key("a")).try_acquire().await.unwrap().is_some());
            drop(locks.lock_all([key("b"), key("c")]).acquire().await.unwrap());
            drop(locks.attach(&detached).await.unwrap());
            drop(locks.blocking().lock(key("e")).acquire().unwrap());
        };
        guard.scope(asking).await.unwrap();
        guard.release().await.unwrap();
    };

    tokio::join!(work, serve(&locks));

    assert_eq!(*warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn refusals_in_a_leaders_work_and_outside_of_locks_are_not_reported() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let locks = LockClient::in_memory();
    let outcome = Cell::new(None);
    let leader = locks.leader(LockKey::literal("leader")).run(|_| async {
        sleep(2 * SECOND).await;
        outcome.set(Some(ship(&locks).await));
    });

    tokio::join!(leader, serve(&locks)).0.unwrap();

    assert_refused(outcome.take().expect("the work has ended"));
    assert_refused(ship(&locks).await);
    assert_eq!(*warnings(), [""; 0]);
}
