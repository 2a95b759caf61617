//! Warnings about work that the lock around it stops.

use distlock::tasks::LockScope;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey};

use crate::log::{about, warnings};

#[tokio::test(start_paused = true)]
async fn task_whose_lock_has_ended_is_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let lock = |key| locks.lock(LockKey::literal(key));

    let scope = lock("early").run(async |_| LockScope::current()).await.unwrap();
    scope.instrument(async {}).await.unwrap_err();
    let call = lock("taken").run(async |held| (held, LockScope::current().instrument(async {})));
    let (held, task) = call.await.unwrap();
    store.lose("taken");
    held.lost().await;
    task.await.unwrap_err();

    let told = about("a task did not run");
    let [early, taken] = &told[..] else { panic!("{told:?}") };
    assert!(early.contains("\"early\"") && taken.contains("\"taken\""), "{told:?}");
}
