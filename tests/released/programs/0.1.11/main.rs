//! Everything that version 0.1.11 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit 6730bc2b differs from 70cce2f1.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

use distlock::tasks::LockScope;
use distlock::{LockClient, LockError, LockKey};

#[tokio::test]
async fn blocking_work_keeps_the_lock_of_its_scope() {
    let (locks, key) = (LockClient::in_memory(), LockKey::literal("report"));
    let call = locks.lock(&key).run(|_| async { LockScope::current().instrument_blocking(|| 7) });
    let work = call.await.unwrap();
    assert!(locks.holder(key).await.unwrap().is_some());

    let outcome: Result<u32, LockError> = tokio::task::spawn_blocking(work).await.unwrap();

    assert_eq!(outcome.unwrap(), 7);
}
