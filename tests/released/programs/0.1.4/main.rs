//! Everything that version 0.1.4 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit 6f2704a8 differs from a0ffda52, without
//! the hidden names that begin with `__`.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

use std::time::Duration;

use distlock::blocking::{BlockingClient, BlockingGuard, BlockingRequest};
use distlock::guide::{cluster, costs, quorum, redis, stock, stores};
use distlock::inspect::{
    ClientStats, ForcedUnlock, LocalLocks, LocalWait, LockHolder, LockKind, LockOwner, LockPages,
    LockStats, LockStatus, UnlockTarget,
};
use distlock::jobs::{Job, Leader, LeaderState, LeaderWatch, Term, Tick, TickOutcome, WorkOutput};
use distlock::layer::BufferedLockLayer;
use distlock::settings::{
    ClientSettings, Credentials, LockClientBuilder, LockFormat, LockOptions, OnLost, QuorumNode,
    Release,
};
use distlock::tasks::{DetachedLock, Finish, GuardScope, Instrumented, LockScope, finish};
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey, distributed_lock};

fn methods() {
    let _: fn(&LockError) -> bool = LockError::is_busy;
    let _: fn(&BufferedLockLayer) -> Result<(), LockError> = BufferedLockLayer::check;
    let _: fn(&BufferedLockLayer, &str) -> Result<(), LockError> = BufferedLockLayer::check_path;
}

#[distributed_lock(key = "mail", client = locks, wait = "0s", max_hold = "7d", if_busy = Ok(false))]
async fn mail(locks: &LockClient) -> Result<bool, LockError> {
    Ok(true)
}

#[tokio::test]
async fn busy_work_is_skipped_and_an_outage_is_an_error() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    assert!(mail(&locks).await.unwrap());

    let held = locks.lock(LockKey::literal("mail")).acquire().await.unwrap();
    assert!(!mail(&locks).await.unwrap());
    held.release().await.unwrap();

    store.go_down();
    assert!(!mail(&locks).await.unwrap_err().is_busy());
}

#[tokio::test]
async fn lease_of_a_call_may_exceed_the_max_hold_of_its_client() {
    let max_hold = Duration::from_secs(20);
    let locks = LockClient::builder().memory_store(MemoryStore::new()).max_hold(max_hold);

    let request = locks.build().unwrap().lock(LockKey::literal("mail"));

    request.lease(Duration::from_secs(60)).run(async |_| ()).await.unwrap();
}

#[test]
fn url_may_vouch_for_atomic_scripts() {
    LockClient::builder().url("redis://127.0.0.1:1/?atomic_scripts=true").build().unwrap();
}
