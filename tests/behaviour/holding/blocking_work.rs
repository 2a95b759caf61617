//! `LockScope::instrument_blocking` keeps work on another thread inside its caller's locks.

use std::thread;

use distlock::tasks::LockScope;
use distlock::{LockClient, LockError, LockErrorKind};
use testkit::{RedisServer, patient};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::common::{ANSWERED, LONG, LockText, SOON, literal};

#[tokio::test]
async fn blocking_work_keeps_the_lock_of_a_cancelled_function_until_it_ends() {
    let server = RedisServer::start();
    let [locks, other] = [(); 2].map(|()| patient(server.url()).lease(LONG).wait(LONG));
    let (locks, other) = (locks.build().unwrap(), other.build().unwrap());
    let (call, finish_work) = call_with_blocked_work(&locks).await;

    call.abort();
    assert!(call.await.unwrap_err().is_cancelled());

    for client in [&locks, &other] {
        assert!(client.on("file").try_acquire().await.unwrap().is_none());
    }
    finish_work.send(()).unwrap();
    other.on("file").wait(SOON).run(async |_| ()).await.unwrap();
}

#[tokio::test]
async fn blocking_work_keeps_no_lock_beyond_max_hold() {
    let locks = LockClient::builder().url("memory:").max_hold(ANSWERED).build().unwrap();
    let (call, finish_work) = call_with_blocked_work(&locks).await;

    call.await.unwrap().unwrap_err();

    locks.on("file").wait(SOON).run(async |_| ()).await.unwrap();
    finish_work.send(()).expect("the work still runs");
}

#[tokio::test]
async fn blocking_work_may_call_the_blocking_methods_of_tokio() {
    let locks = LockClient::in_memory();
    let (mutex, (sender, mut receiver)) = (Mutex::new(7), mpsc::channel(1));
    let work = move || sender.blocking_send(*mutex.blocking_lock()).unwrap();

    let work = instrumented(&locks, work).await;
    spawn_blocking(work).await.unwrap().unwrap();

    assert_eq!(receiver.recv().await, Some(7));
}

#[tokio::test]
async fn synchronous_call_in_blocking_work_enters_the_lock() {
    let locks = LockClient::in_memory();
    let inner = locks.clone();
    let nested = move || {
        assert!(inner.holds(&literal("file")));
        inner.blocking().lock(literal("file")).run(|_| 7).unwrap()
    };

    let on_pool = spawn_blocking(instrumented(&locks, nested.clone()).await).await.unwrap();
    let on_thread = thread::spawn(instrumented(&locks, nested).await).join().unwrap();

    assert_eq!((on_pool.unwrap(), on_thread.unwrap()), (7, 7));
    assert!(is_free(&locks).await);
}

#[tokio::test]
async fn synchronous_call_that_waits_for_its_caller_is_advised_to_instrument() {
    let locks = LockClient::in_memory();
    let inner = locks.clone();
    let nested = move || inner.blocking().lock(literal("file")).run(|_| ());

    let outcome = locks.on("file").run(|_| spawn_blocking(nested)).await.unwrap();

    let error = outcome.unwrap().unwrap_err();
    assert!(error.to_string().contains("instrument_blocking"), "{error}");
}

#[tokio::test]
async fn panic_in_blocking_work_reaches_its_caller_and_releases() {
    let locks = LockClient::in_memory();
    let work = instrumented::<(), _>(&locks, || panic!("the panic that is wanted")).await;

    assert!(spawn_blocking(work).await.unwrap_err().is_panic());

    assert!(is_free(&locks).await);
}

#[tokio::test]
async fn blocking_work_that_never_runs_keeps_the_lock_until_it_is_dropped() {
    let locks = LockClient::in_memory();
    let work = instrumented(&locks, || ()).await;
    assert!(!is_free(&locks).await);

    drop(work);

    assert!(is_free(&locks).await);
}

#[tokio::test]
async fn blocking_work_does_not_begin_after_a_loss() {
    let locks = LockClient::in_memory();
    let call = locks.on("file").run(async |held| {
        (held, LockScope::current().instrument_blocking::<(), _>(|| panic!("it has begun")))
    });
    let (held, work) = call.await.unwrap();

    locks.force_unlock(literal("file")).await.unwrap();
    held.lost().await;

    assert_eq!(work().unwrap_err().kind(), LockErrorKind::Lost { completed: false });
}

/// Instruments `work` in a locked function, which then returns.
async fn instrumented<T, F: FnOnce() -> T>(
    locks: &LockClient,
    work: F,
) -> impl FnOnce() -> Result<T, LockError> + use<T, F> {
    locks.on("file").run(async |_| LockScope::current().instrument_blocking(work)).await.unwrap()
}

/// Starts a locked function that awaits blocking work. The work runs until the sender is used.
async fn call_with_blocked_work(
    locks: &LockClient,
) -> (JoinHandle<Result<(), LockError>>, oneshot::Sender<()>) {
    let [(begun, has_begun), (finish, may_finish)] = [(); 2].map(|()| oneshot::channel());
    let work = move || {
        begun.send(()).unwrap();
        may_finish.blocking_recv().unwrap();
    };
    let call = tokio::spawn(locks.on("file").run(|_| async {
        spawn_blocking(LockScope::current().instrument_blocking(work)).await.unwrap().unwrap();
    }));
    has_begun.await.unwrap();
    (call, finish)
}

async fn is_free(locks: &LockClient) -> bool {
    locks.on("file").try_acquire().await.unwrap().is_some()
}
