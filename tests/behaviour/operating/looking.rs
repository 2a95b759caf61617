//! Inspecting locks: their holders and waiters, the locks of a process, and whether the running
//! code holds a lock.

use std::panic::{AssertUnwindSafe, catch_unwind};

use distlock::LockErrorKind;
use distlock::inspect::{LockHolder, LockKind};
use distlock::settings::{LockOptions, OnLost};
use distlock::tasks::LockScope;
use testkit::{Store, eventually, on_every_store, unique_key};

use crate::common::{LONG, LockText, SOON, literal, ms, queued, slack};

const SHARED: LockOptions = LockOptions::new().shared();

on_every_store! {
    status_names_who_holds_a_lock_and_who_waits: admin order,
    status_names_all_who_hold_a_lock_together: admin groups,
    list_has_what_is_held_under_a_prefix_of_the_namespace: admin,
    client_knows_what_it_holds_and_waits_for,
    only_the_call_chain_holds_a_lock,
    lost_lock_is_not_held,
}

async fn status_names_who_holds_a_lock_and_who_waits(store: Store) {
    let (key, client, other) = (unique_key("status"), store.client(), store.client());
    let free = client.inspect(literal(&key)).await.unwrap();
    assert!(free.holders().is_empty() && free.waiting_total() == Some(0), "{free:?}");
    let guard = client.on(&key).lease(LONG).acquire().await.unwrap();
    let waiter = tokio::spawn(other.on(&key).wait(LONG).acquire());
    queued(&store, &key, 1).await;

    let status = other.inspect(literal(&key)).await.unwrap();

    let [holder] = status.holders() else { panic!("{status:?}") };
    assert_eq!((status.key(), holder.key()), (&*key, &*key));
    assert_eq!(holder.owner().as_str(), guard.owner());
    assert_eq!(holder.owner().instance(), Some(client.instance()));
    assert_eq!(holder.owner().process(), Some(std::process::id()));
    assert_eq!(holder.owner().kind(), LockKind::Exclusive);
    assert!(holder.remaining() <= LONG && holder.remaining() > LONG / 2, "{holder:?}");
    assert_eq!(holder.age(), None, "another client's");
    assert!(client.inspect(literal(&key)).await.unwrap().holders()[0].age().is_some());
    assert_eq!((status.waiting().len(), status.waiting_total()), (1, Some(1)));
    assert_eq!(status.waiting()[0].host(), holder.owner().host());
    drop(guard);
    waiter.await.unwrap().unwrap().release().await.unwrap();
}

async fn status_names_all_who_hold_a_lock_together(store: Store) {
    let (key, client) = (unique_key("together"), store.client());
    let mut guards = Vec::new();
    for _ in 0..3 {
        guards.push(client.on(&key).options(SHARED).acquire().await.unwrap());
    }

    let status = store.client().inspect(literal(&key)).await.unwrap();

    let mut seen: Vec<_> = status.holders().iter().map(|holder| holder.owner().as_str()).collect();
    let mut owners: Vec<_> = guards.iter().map(|guard| guard.owner()).collect();
    seen.sort_unstable();
    owners.sort_unstable();
    assert_eq!(seen, owners);
    assert!(status.holders().iter().all(|holder| holder.owner().kind() == LockKind::Shared));
}

async fn list_has_what_is_held_under_a_prefix_of_the_namespace(store: Store) {
    let namespace = unique_key("shop");
    let client = store.builder().namespace(namespace.clone()).build().unwrap();
    let _outside = store.client().on(&unique_key("shop")).acquire().await.unwrap();
    let mut guards = Vec::new();
    for key in ["a:1", "a:2", "b:1"] {
        guards.push(client.on(key).acquire().await.unwrap());
    }
    let list = async |prefix: &str| {
        let (mut pages, mut keys) = (client.locks(prefix), Vec::new());
        while let Some(page) = pages.next().await.unwrap() {
            keys.extend(page.iter().map(LockHolder::key).map(str::to_owned));
        }
        assert!(pages.next().await.unwrap().is_none());
        keys.sort_unstable();
        keys.dedup();
        keys
    };

    assert_eq!(list("a:").await, ["a:1", "a:2"].map(|key| format!("{namespace}:{key}")));
    assert_eq!(list("").await.len(), 3);
    assert_eq!(list("c").await, [""; 0]);
}

async fn client_knows_what_it_holds_and_waits_for(store: Store) {
    let [first, second] = ["first", "second"].map(unique_key);
    let (client, other) = (store.client(), store.client());
    let older = client.on(&second).acquire().await.unwrap();
    let in_the_way = other.on(&first).acquire().await.unwrap();
    let call = || client.on(&first).wait(LONG).run(|_| async {});
    let waiters = [tokio::spawn(call()), tokio::spawn(call())];
    eventually("both wait", SOON, async || {
        client.held().waiting().first().is_some_and(|wait| wait.callers() == 2)
    })
    .await;
    tokio::time::sleep(ms(20)).await;

    let own = client.held();

    let [holder] = own.holders() else { panic!("{own:?}") };
    assert_eq!((holder.key(), holder.owner().as_str()), (&*second, older.owner()));
    let (age, waited) = (holder.age().unwrap(), own.waiting()[0].longest());
    assert!(age >= waited && waited >= ms(20), "{own:?}");
    assert!(age <= ms(2_000) + slack(&store), "{own:?}");
    assert_eq!((own.waiting().len(), own.waiting()[0].key()), (1, &*first));

    older.release().await.unwrap();
    in_the_way.release().await.unwrap();
    for waiter in waiters {
        waiter.await.unwrap().unwrap();
    }
    let own = client.held();
    assert!(own.holders().is_empty() && own.waiting().is_empty(), "{own:?}");
}

async fn only_the_call_chain_holds_a_lock(store: Store) {
    let (text, client, other) = (unique_key("chain"), store.client(), store.client());
    let (key, elsewhere) = (literal(&text), literal(&unique_key("elsewhere")));
    let guard = client.on(&text).acquire().await.unwrap();
    assert!(!client.holds(&key), "a guard that is merely there");

    guard
        .scope(async {
            assert!(client.holds(&key) && client.holds_shared(&key));
            assert!(!client.holds(&elsewhere) && !other.holds(&key));
            client.assert_holds(&key);
            let nested = client.on(&text).run(async |_| client.holds(&key)).await;
            assert!(nested.unwrap());
            let (child, asked) = (client.clone(), key.clone());
            let beside = tokio::spawn(async move { child.holds(&asked) });
            assert!(!beside.await.unwrap(), "a task beside it");
            let (child, asked) = (client.clone(), key.clone());
            let inside = async move { child.holds(&asked) };
            assert!(tokio::spawn(LockScope::current().instrument(inside)).await.unwrap().unwrap());
        })
        .await
        .unwrap();
    guard.release().await.unwrap();
    assert!(!client.holds(&key));

    let panic = catch_unwind(AssertUnwindSafe(|| client.assert_holds(&key))).unwrap_err();
    let text = panic.downcast_ref::<String>().unwrap();
    assert!(text.contains(file!()) && text.contains(key.as_str()), "{text}");
}

async fn lost_lock_is_not_held(store: Store) {
    let (text, client) = (unique_key("lost"), store.client());
    let key = literal(&text);
    let request = client.on(&text).lease(ms(2_000)).on_lost(OnLost::Signal);
    request
        .run(async |held| {
            assert!(client.holds(&key));
            store.remove(&text).await;
            held.lost().await;
            assert!(!client.holds(&key) && !client.holds_shared(&key));
        })
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn read_lock_is_reported_by_holds_shared_and_not_by_holds() {
    let client = distlock::LockClient::in_memory();
    let key = literal("report");
    let inside = client.lock(&key).options(SHARED).run(async |_| {
        assert!(client.holds_shared(&key) && !client.holds(&key));
    });
    inside.await.unwrap();
}

/// A quorum says who holds a lock, and refuses the rest with the reason, at once.
#[tokio::test(start_paused = true)]
async fn quorum_names_the_holder_and_has_no_list() {
    let (store, key) = (Store::quorum(), unique_key("quorum"));
    let client = store.client();
    let guard = client.on(&key).acquire().await.unwrap();

    let status = client.inspect(literal(&key)).await.unwrap();

    assert_eq!(status.holders()[0].owner().as_str(), guard.owner());
    assert_eq!(status.waiting_total(), None);
    let error = client.locks("").next().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Config);
    assert!(error.to_string().contains("quorum"), "{error}");
}
