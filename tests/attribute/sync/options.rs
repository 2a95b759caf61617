//! The effect of each option on a blocking call.

#![deny(warnings)]

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use distlock::{
    FencingToken, HeldLock, LockClient, LockError, LockErrorKind, LockKey, distributed_lock,
    lock_key, lock_template,
};

use super::super::client_without_server;
use super::{Shop, kind};

#[distributed_lock(key = "sync:probe:<id>", client = shop.locks)]
fn probe(shop: &Shop, id: u64) -> Result<bool, LockError> {
    Ok(shop.is_held(&format!("sync:probe:{id}")))
}

#[test]
fn the_key_is_held_while_the_locked_function_runs_and_free_after() {
    let shop = Shop::new();

    assert!(probe(&shop, 7).unwrap());
    assert!(!shop.is_held("sync:probe:7"));
}

#[distributed_lock(key = "sync:refused", wait = "100ms")]
fn refused() -> Result<(), LockError> {
    unreachable!("the body must not run")
}

#[test]
fn a_refused_lock_is_the_error_after_wait() {
    Shop::open(|shop| {
        let started = Instant::now();

        let error = shop.contended("sync:refused", refused).unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Timeout);
        let waited = started.elapsed();
        assert!(waited >= Duration::from_millis(100) && waited < Duration::from_secs(2));
    });
}

#[distributed_lock(key = "sync:threads", wait = "20s", client = locks)]
fn one_at_a_time(locks: &LockClient, inside: &Mutex<u32>) -> Result<u32, LockError> {
    let _ = locks;
    let mut inside = inside.try_lock().expect("nobody else is in here");
    thread::yield_now();
    *inside += 1;
    Ok(*inside)
}

#[test]
fn threads_exclude_each_other() {
    let (shop, count) = (Shop::new(), Mutex::new(0));
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..50 {
                    one_at_a_time(&shop.locks, &count).unwrap();
                }
            });
        }
    });

    assert_eq!(count.into_inner().unwrap(), 200);
}

#[distributed_lock(key = "sync:fallback:<label>", wait = "0s", fallback = Ok(label + "?"))]
fn fallback(label: String) -> Result<String, LockError> {
    Ok(label + "!")
}

#[distributed_lock(key = "sync:value", wait = "0s", fallback = limit, guard = held)]
fn value(limit: u8) -> u8 {
    if held.is_lost() {
        return 0;
    }
    limit + 1
}

#[distributed_lock(key = "sync:with:<id>", wait = "0s", fallback_with = |error| {
    format!("{id}: {:?}", error.kind())
})]
fn fallback_with(id: u64) -> String {
    String::from("ran")
}

#[distributed_lock(key = "sync:unit", wait = "0s", fallback = ())]
fn unit(log: &mut Vec<&'static str>) {
    log.push("ran");
}

#[test]
fn fallbacks_answer_for_a_refused_lock() {
    Shop::open(|shop| {
        let call = || fallback("a".into());
        assert_eq!(shop.contended("sync:fallback:a", call).unwrap(), "a?");
        assert_eq!(call().unwrap(), "a!");
        assert_eq!(shop.contended("sync:value", || value(3)), 3);
        assert_eq!(value(3), 4);
        assert_eq!(shop.contended("sync:with:5", || fallback_with(5)), "5: Timeout");
        assert_eq!(fallback_with(5), "ran");
        let mut log = vec![];
        shop.contended("sync:unit", || unit(&mut log));
        assert!(log.is_empty());
        unit(&mut log);
        assert_eq!(log, ["ran"]);
    });
}

#[distributed_lock(key = "sync:when:<id>", when = id > 5, guard = held)]
fn sometimes(id: u64) -> Result<Option<HeldLock>, LockError> {
    Ok(held)
}

#[distributed_lock(keys = ["sync:account:<from>", lock_key!("sync:account:<to>")])]
fn transfer(shop: &Shop, from: u64, to: u64) -> Result<bool, LockError> {
    Ok([from, to].iter().all(|id| shop.is_held(&format!("sync:account:{id}"))))
}

lock_template!(STOCK = "sync:stock:<sku_id as u64>", wait = "0s", on_lost = "cancel");

#[distributed_lock(key = STOCK.key(&sku_id))]
fn declared(shop: &Shop, sku_id: u64) -> Result<bool, LockError> {
    Ok(shop.is_held(&format!("sync:stock:{sku_id}")))
}

fn named(name: Option<&str>) -> Result<&str, LockError> {
    name.ok_or_else(|| LockKey::literal("").check().unwrap_err())
}

#[distributed_lock(key = { let name = named(name)?; lock_key!("sync:leaves:<name>") })]
fn key_that_leaves(shop: &Shop, name: Option<&str>) -> Result<bool, LockError> {
    Ok(shop.is_held(&format!("sync:leaves:{}", name.unwrap_or_default())))
}

#[test]
fn keys_and_conditions_work() {
    Shop::open(|shop| {
        assert!(sometimes(5).unwrap().is_none());
        assert_eq!(sometimes(6).unwrap().unwrap().key(), "sync:when:6");
        assert!(transfer(shop, 1, 2).unwrap());
        assert!(transfer(shop, 1, 1).unwrap());
        assert!(declared(shop, 7).unwrap());
        assert_eq!(
            kind(shop.contended("sync:stock:7", || declared(shop, 7))),
            LockErrorKind::Timeout
        );
        assert!(key_that_leaves(shop, Some("x")).unwrap());
        assert_eq!(kind(key_that_leaves(shop, None)), LockErrorKind::InvalidKey);
    });
}

#[distributed_lock(key = "sync:open", client = locks, wait = "1s", on_unavailable = "run_unlocked",
    guard = held)]
fn fails_open(locks: &LockClient) -> Result<bool, LockError> {
    let _ = locks;
    Ok(held.is_some())
}

#[distributed_lock(key = "sync:closed", client = locks, wait = "1s", fallback = Ok(name + "?"))]
fn fails_closed(locks: &LockClient, name: String) -> Result<String, LockError> {
    unreachable!("{locks:?} has no store for {name}")
}

#[test]
fn without_a_store_a_function_runs_unlocked_only_if_it_opts_in() {
    let nowhere = client_without_server();

    assert!(!fails_open(&nowhere).unwrap());
    assert_eq!(fails_closed(&nowhere, "a".into()).unwrap(), "a?");
    assert!(fails_open(&Shop::new().locks).unwrap());
}

#[tokio::test]
async fn a_client_that_is_shut_down_is_answered_for_like_any_refusal() {
    let shop = Shop::new();
    shop.locks.shutdown(Duration::from_secs(1)).await.unwrap();

    assert_eq!(kind(probe(&shop, 1)), LockErrorKind::ShutDown);
    assert_eq!(fails_closed(&shop.locks, "a".into()).unwrap(), "a?");
}

/// Removes `key` and waits until `held` reports the loss.
fn lose(shop: &Shop, key: &str, held: &HeldLock) -> bool {
    let deadline = Instant::now() + Duration::from_secs(10);
    shop.store.remove(key);
    while !held.is_lost() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(10));
    }
    held.is_lost()
}

#[distributed_lock(key = "sync:lost", lease = "1500ms", guard = held)]
fn loses(shop: &Shop) -> Result<bool, LockError> {
    Ok(lose(shop, "sync:lost", &held))
}

#[distributed_lock(
    key = "sync:strict",
    lease = "1500ms",
    guard = held,
    strict = true,
    on_lost = "signal"
)]
fn loses_strictly(shop: &Shop) -> Result<bool, LockError> {
    Ok(lose(shop, "sync:strict", &held))
}

#[distributed_lock(
    key = "sync:capped",
    lease = "1s",
    max_hold = "1100ms",
    guard = held,
    fallback = false
)]
fn outlasts_its_cap() -> bool {
    let deadline = Instant::now() + Duration::from_secs(10);
    while !held.is_lost() && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(10));
    }
    held.is_lost()
}

#[test]
fn after_a_loss_the_value_is_returned_unless_strict() {
    Shop::open(|shop| {
        assert!(loses(shop).unwrap());
        assert_eq!(kind(loses_strictly(shop)), LockErrorKind::Lost { completed: true });
        assert!(outlasts_its_cap());
    });
}

#[distributed_lock(key = "sync:fenced", fencing = true, guard = held)]
fn fenced() -> Result<FencingToken, LockError> {
    held.blocking_fencing_token()
}

#[test]
fn tokens_grow_from_call_to_call() {
    Shop::open(|_| {
        let first = fenced().unwrap();
        assert!(fenced().unwrap() > first);
    });
}

#[distributed_lock(key = "sync:recursion", wait = "0s", guard = held)]
fn recursion(depth: u32) -> Result<(u32, String), LockError> {
    if depth == 0 { Ok((0, held.owner().to_owned())) } else { recursion(depth - 1) }
}

#[distributed_lock(key = "sync:once", reentrant = false)]
fn not_reentrant(depth: u32) -> Result<u32, LockError> {
    if depth == 0 { Ok(0) } else { not_reentrant(depth - 1) }
}

#[distributed_lock(key = "sync:mixed:<id>", wait = "0s")]
fn inner(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "sync:mixed:<id>", wait = "0s")]
async fn outer(id: u64) -> Result<u64, LockError> {
    tokio::task::yield_now().await;
    inner(id)
}

#[distributed_lock(key = "sync:mixed:<id>", wait = "0s")]
fn around_a_runtime(id: u64) -> Result<u64, LockError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(outer(id))
}

#[test]
fn nested_calls_enter() {
    Shop::open(|shop| {
        assert_eq!(recursion(5).unwrap().0, 0);
        assert_eq!(not_reentrant(0).unwrap(), 0);
        assert_eq!(kind(not_reentrant(1)), LockErrorKind::Reentrant);
        assert_eq!(around_a_runtime(3).unwrap(), 3);
        assert!(!shop.is_held("sync:mixed:3"));
    });
}

#[tokio::test]
async fn async_code_enters_its_own_lock_through_a_sync_call() {
    let shop = Shop::new();

    assert_eq!(shop.locks.scope_default(outer(7)).await.unwrap(), 7);
}

#[distributed_lock(key = "sync:sibling", wait = "200ms", client = locks)]
fn sibling(locks: &LockClient) -> Result<(), LockError> {
    let _ = locks;
    Ok(())
}

#[tokio::test]
async fn a_sync_call_beside_a_sibling_that_waits_for_it_ends_in_time() {
    let locks = LockClient::in_memory();
    let key = || LockKey::literal("sync:sibling");
    let outcome = locks
        .lock(key())
        .run(|_| async {
            // This sibling enters the lock, and cannot be polled while the sync call blocks the
            // thread.
            let mut inside = Box::pin(locks.lock(key()).run(|_| std::future::pending::<()>()));
            tokio::select! {
                biased;
                _ = &mut inside => unreachable!(),
                () = tokio::task::yield_now() => {}
            }
            let outcome = sibling(&locks);
            drop(inside);
            outcome
        })
        .await
        .unwrap();

    assert_eq!(kind(outcome), LockErrorKind::Timeout);
}
