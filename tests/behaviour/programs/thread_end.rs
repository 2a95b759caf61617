//! What a thread-local still holds when its thread ends, and tokio's own thread-local is gone.

use std::any::Any;
use std::cell::RefCell;
use std::future::pending;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use distlock::{LockClient, LockKey};
use testkit::{Store, on_every_store_without_a_runtime, unique_key};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;

on_every_store_without_a_runtime! {
    blocking_guard_is_released,
    guard_is_released,
    guard_that_outlives_its_runtime_is_released,
    job_is_released: min_hold,
    leader_is_released,
    lock_of_a_running_function_is_released,
    waiter_leaves,
}

fn blocking_guard_is_released(store: &Store) {
    is_free_after_the_thread(store, |locks, key| {
        Box::new(locks.blocking().lock(key).acquire().unwrap())
    });
}

fn guard_is_released(store: &Store) {
    is_free_after_the_thread(store, |locks, key| {
        let runtime = runtime();
        Box::new((runtime.block_on(locks.lock(key).acquire()).unwrap(), runtime))
    });
}

fn guard_that_outlives_its_runtime_is_released(store: &Store) {
    is_free_after_the_thread(store, |locks, key| {
        let runtime = runtime();
        let guard = runtime.block_on(locks.lock(key).acquire()).unwrap();
        Box::new((runtime, guard))
    });
}

fn lock_of_a_running_function_is_released(store: &Store) {
    is_free_after_the_thread(store, |locks, key| {
        once_begun(|begun| locks.lock(key).run(move |_| work(begun)))
    });
}

fn leader_is_released(store: &Store) {
    is_free_after_the_thread(store, |locks, key| {
        once_begun(|begun| locks.leader(key).run(move |_| work(Arc::clone(&begun))))
    });
}

fn job_is_released(store: &Store) {
    is_free_after_the_thread(store, |locks, key| {
        let job = locks.job(key).at(SystemTime::now()).max_lateness(LONG);
        once_begun(|begun| job.run(move |_| work(Arc::clone(&begun))))
    });
}

fn waiter_leaves(store: &Store) {
    is_free_after_the_thread(store, |locks, key| {
        let (locks, guard) = (locks.clone(), locks.blocking().lock(&key).acquire().unwrap());
        let waiter = once_begun(|begun| async move {
            tokio::join!(biased; locks.lock(key).acquire(), async { begun.notify_one() })
        });
        // The waiter is dropped with the lock on offer.
        Box::new((guard, waiter))
    });
}

/// With tokio's `test-util`, reading the clock needs the thread-local once any test has paused time.
#[tokio::test(start_paused = true)]
async fn guard_is_released_while_another_thread_has_paused_time() {
    blocking_guard_is_released(&Store::memory());
}

/// Keeps a client, and what `take` returns, in a thread-local until its thread ends.
fn is_free_after_the_thread(store: &Store, take: fn(&LockClient, LockKey) -> Box<dyn Any>) {
    thread_local!(static KEPT: RefCell<Vec<Box<dyn Any>>> = const { RefCell::new(Vec::new()) });
    let client = || {
        let builder = store.builder().connect_timeout(LONG).response_timeout(LONG);
        builder.wait(LONG).lease(10 * LONG).build().unwrap()
    };
    let key = LockKey::literal(unique_key("thread-end"));
    let (locks, taken) = (client(), key.clone());

    // Thread-locals are dropped in reverse order, so this one must be used before tokio's.
    let keep =
        move || KEPT.with_borrow_mut(|kept| kept.extend([take(&locks, taken), Box::new(locks)]));
    thread::spawn(keep).join().unwrap();

    client().blocking().lock(key).run(drop).unwrap();
}

/// Polls a future until it notifies, and returns it with its runtime.
fn once_begun<F: Future + 'static>(future: impl FnOnce(Arc<Notify>) -> F) -> Box<dyn Any> {
    let (runtime, begun) = (runtime(), Arc::new(Notify::new()));
    let mut future = Box::pin(future(Arc::clone(&begun)));
    runtime.block_on(async {
        tokio::select! {
            _ = &mut future => panic!("it has ended"),
            () = begun.notified() => {}
        }
    });
    Box::new((future, runtime))
}

async fn work(begun: Arc<Notify>) {
    begun.notify_one();
    pending::<()>().await;
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

const LONG: Duration = Duration::from_mins(1);
