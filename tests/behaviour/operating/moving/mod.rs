//! A running service moves to another store, as `migrating.md` describes. `printed.rs` is its code.

use std::future::pending;
use std::time::SystemTime;

use distlock::LockErrorKind;
use distlock::jobs::LeaderState;
use distlock::testing::MemoryStore;
use testkit::{RedisServer, Store, eventually, on_every_store, patient, unique_key};

use crate::common::{LONG, literal};

include!("printed.rs");
include!("../../../../examples/recipes/moving_job.rs");

on_every_store! {
    each_deploy_excludes_the_one_before,
}

#[test]
fn page_prints_the_code_that_runs() {
    let page = include_str!("../../../../runtime/docs/migrating.md");
    assert!(page.contains(include_str!("printed.rs")));
}

/// The move is from memory, or from Redis where time is real, to `store`.
async fn each_deploy_excludes_the_one_before(store: Store) {
    let (memory, server) =
        (MemoryStore::new(), (!store.has_paused_time()).then(RedisServer::start));
    let old = || match &server {
        Some(server) => patient(server.url()).wait(LONG).build().unwrap(),
        None => LockClient::builder().memory_store(memory.clone()).build().unwrap(),
    };
    let new = || store.builder().wait(LONG).build().unwrap();
    let (only_old, only_new, key) = (old(), new(), literal(&unique_key("moving")));
    let token_of = async |client: &LockClient| {
        client.lock(&key).run(async |held| held.fencing_token().await).await.unwrap().unwrap()
    };
    let before = token_of(&only_old).await;

    let (in_old, in_new) = under_both(&old(), &new(), &key, async |in_old, in_new| {
        // On a task of its own, or the call would enter the lock of this one.
        for other in [&only_old, &only_new] {
            assert!(tokio::spawn(other.lock(&key).try_acquire()).await.unwrap().unwrap().is_none());
        }
        (in_old.fencing_token().await.unwrap(), in_new.fencing_token().await.unwrap())
    })
    .await
    .unwrap();

    assert!(before < in_old && in_new < token_of(&only_new).await);
}

#[tokio::test(start_paused = true)]
async fn work_needs_both_locks_to_begin_and_to_go_on() {
    let (stores, key) = ([MemoryStore::new(), MemoryStore::new()], literal("k"));
    let client = |store: &MemoryStore| LockClient::builder().memory_store(store.clone()).build();
    let [old, new] = stores.each_ref().map(|store| client(store).unwrap());
    for store in &stores {
        let guard = client(store).unwrap().lock(&key).acquire().await.unwrap();
        let refused = under_both(&old, &new, &key, async |_, _| ()).await.unwrap_err();
        assert_eq!(refused.kind(), LockErrorKind::Timeout);
        guard.release().await.unwrap();

        let work = async |_, _| {
            store.lose("k");
            pending::<()>().await;
        };
        let stopped = under_both(&old, &new, &key, work).await.unwrap_err();
        assert!(matches!(stopped.kind(), LockErrorKind::Lost { .. }), "{stopped}");
    }
}

#[tokio::test]
async fn tick_under_both_runs_on_neither_alone() {
    let (old, new, key) = (LockClient::in_memory(), LockClient::in_memory(), literal("job"));
    let instant = SystemTime::now();
    let job = |client: &LockClient, instant| client.job(&key).at(instant).max_lateness(LONG);

    let inner = async |tick| tick_in(new.job(&key), tick, LONG, async |_| ()).await;
    assert_eq!(job(&old, instant).run_once(inner).await.unwrap(), TickOutcome::Done);

    for client in [&old, &new] {
        let outcome = job(client, instant).run_once(async |_| ()).await.unwrap();
        assert_eq!(outcome, TickOutcome::Elsewhere);
    }
}

#[tokio::test(start_paused = true)]
async fn tick_that_fails_or_is_skipped_in_the_new_store_fails_in_the_old() {
    let (store, key) = (MemoryStore::new(), literal("job"));
    let new = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let run = async |outcome: Result<(), &str>| {
        // Real time runs ahead of the jobs' paused clock, so the present may not be due yet.
        let tick = SystemTime::now() - LONG / 2;
        let old = LockClient::in_memory().job(&key).at(tick).max_lateness(LONG);
        old.run_once(|tick| tick_in(new.job(&key), tick, LONG, async |_| outcome)).await.unwrap()
    };

    assert_eq!(run(Err("no mail server")).await, TickOutcome::Failed);
    store.go_down();
    assert_eq!(run(Ok(())).await, TickOutcome::Failed);
}

#[tokio::test(start_paused = true)]
async fn leader_under_both_is_followed_on_each() {
    let stores = [MemoryStore::new(), MemoryStore::new()];
    let client = |store: &MemoryStore| LockClient::builder().memory_store(store.clone()).build();
    let [old, new] = stores.each_ref().map(|store| client(store).unwrap());
    let inner = move |_| new.leader(literal("leader")).run(|_| pending::<()>());
    tokio::spawn(old.leader(literal("leader")).run(inner));
    let leads = async || stores.iter().all(|store| store.get("leader").is_some());
    eventually("it leads in both stores", Duration::from_secs(5), leads).await;

    for store in &stores {
        let standby = client(store).unwrap().leader(literal("leader"));
        let watch = standby.watch();
        tokio::spawn(standby.run(|_| pending::<()>()));
        let follows = async || matches!(watch.state(), LeaderState::Following { .. });
        eventually("the other follows", Duration::from_secs(5), follows).await;
    }
}
