//! A client whose thread cannot start grants no lock, and says why.

use std::time::Duration;

use distlock::{LockErrorKind, lock_key};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use testkit::{RedisServer, patient};

use crate::log::{about, warnings};

#[tokio::test]
async fn calls_fail_with_the_cause_until_the_thread_can_start() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::start();
    let other = patient(server.url()).connect().await.unwrap();
    let guard = other.lock(lock_key!("detached")).acquire().await.unwrap();
    let detached = guard.detach(Duration::from_mins(10)).await.unwrap();
    let locks = patient(server.url()).wait(Duration::from_secs(1)).build().unwrap();
    // This opens the caller's connection, and needs no thread.
    locks.inspect(lock_key!("free")).await.unwrap();

    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    let errors = [
        locks.lock(lock_key!("free")).acquire().await.unwrap_err(),
        locks.lock(lock_key!("free")).try_acquire().await.unwrap_err(),
        locks.lock(lock_key!("detached")).acquire().await.unwrap_err(),
        locks.lock_all([lock_key!("a"), lock_key!("b")]).acquire().await.unwrap_err(),
        locks.blocking().lock(lock_key!("free")).acquire().unwrap_err(),
        locks.attach(&detached).await.unwrap_err(),
    ];
    setrlimit(Resource::Nofile, limit).unwrap();

    let cause = "cannot start the thread that renews locks: Too many open files";
    for error in errors {
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
        assert!(error.is_retryable() && error.to_string().contains(cause), "{error}");
    }
    assert_eq!(about(cause).len(), 1);
    assert!(locks.lock(lock_key!("free")).try_acquire().await.unwrap().is_some());
}
