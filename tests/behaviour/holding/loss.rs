//! Losing a lock: who learns of it, when, and what becomes of the body.

use std::future::pending;
use std::time::Duration;

use distlock::settings::OnLost;
use distlock::{LockClient, LockError, LockErrorKind, LockKey};
use futures_util::FutureExt;
use testkit::{Store, eventually, on_every_store, unique_key, woken_within};
use tokio::time::Instant;

use crate::common::{
    Inside, LONG, LockText, PAST_ONE_LEASE, RENEWED, SOON, begun, bound, literal, ms, never_ends,
    slack,
};

on_every_store! {
    locked_function_is_dropped_when_another_owner_has_the_key: leases,
    locked_function_is_dropped_when_the_key_is_gone,
    lost_lock_does_not_touch_the_next_holder,
    lost_lock_never_becomes_valid_again: leases,
    locked_function_keeps_running_with_on_lost_signal,
    strict_call_fails_if_another_holder_may_have_run: leases unwatched,
    guard_learns_of_the_loss,
    scope_of_a_guard_is_dropped_at_the_loss,
    lost_hold_that_is_still_in_hand_is_not_in_the_way_of_others,
    loss_that_extend_finds_frees_the_key_for_its_own_process,
    strict_reports_the_loss_of_any_one_of_several_keys: unwatched,
    locked_function_is_cancelled_at_max_hold,
    guard_is_lost_at_max_hold_and_the_key_runs_out: leases short,
    guard_that_outstays_its_max_hold_keeps_nobody_out,
    max_hold_does_not_affect_a_shorter_call,
    nested_call_is_cancelled_at_its_own_max_hold,
    nested_guard_is_lost_at_its_own_max_hold,
    long_locked_function_keeps_the_lock,
}

const LEASE: Duration = ms(3_000);
const LOST: LockErrorKind = LockErrorKind::Lost { completed: false };

/// Awaits what a loss must wake, and fails instead of hanging.
async fn stopped<F: Future>(future: F) -> F::Output {
    woken_within(LONG, future).await.expect("the loss wakes it")
}

/// Asserts that a renewal's reply reported the loss, rather than the lease running out unconfirmed.
fn assert_found_at_a_renewal(error: &LockError) {
    assert_eq!(error.kind(), LOST, "{error}");
    assert!(error.to_string().contains("is gone, or has another holder"), "{error}");
}

async fn locked_function_is_dropped_when_another_owner_has_the_key(store: Store) {
    let (key, client, inside) = (unique_key("overwritten"), store.client(), Inside::default());
    let visit = inside.enter();
    let call = begun(client.on(&key).lease(LEASE), move |held| async move {
        let _visit = visit;
        never_ends(held).await;
    })
    .await;

    store.put_foreign(&key, "intruder", Some(ms(60_000))).await;
    let error = stopped(call).await.unwrap().unwrap_err();

    assert_found_at_a_renewal(&error);
    assert_eq!(error.key(), Some(&*key));
    assert!(!error.is_retryable(), "a retry would repeat what the function has done");
    assert_eq!(inside.now(), 0, "the body is dropped before the error is told");
    assert_eq!(store.owner_of(&key).await.as_deref(), Some("intruder"), "left alone");
}

async fn locked_function_is_dropped_when_the_key_is_gone(store: Store) {
    let (key, client) = (unique_key("deleted"), store.client());
    let call = begun(client.on(&key).lease(LEASE), never_ends).await;

    store.remove(&key).await;

    assert_found_at_a_renewal(&stopped(call).await.unwrap().unwrap_err());
    assert_eq!(store.owner_of(&key).await, None, "a renewal never creates the key again");
}

async fn lost_lock_does_not_touch_the_next_holder(store: Store) {
    let key = unique_key("next-holder");
    let guard = store.client().on(&key).lease(LEASE).acquire().await.unwrap();
    store.remove(&key).await;
    let next = store.client().on(&key).try_acquire().await.unwrap().unwrap();

    guard.release().await.unwrap();

    assert_eq!(store.owner_of(&key).await.as_deref(), Some(next.owner()));
    assert!(!next.is_lost());
}

async fn lost_lock_never_becomes_valid_again(store: Store) {
    let (key, client) = (unique_key("for-good"), store.client());
    let guard = client.on(&key).lease(LEASE).acquire().await.unwrap();
    let owner = guard.owner().to_owned();
    store.remove(&key).await;
    stopped(guard.lost()).await;

    let (ttl, slept) = (LEASE * 5 / 6, LEASE / 2);
    store.put_foreign(&key, &owner, Some(ttl)).await;
    // A renewal would have been due by then.
    tokio::time::sleep(slept).await;

    assert!(guard.is_lost());
    assert!(guard.extend(ms(1_000)).await.is_err());
    let left = store.remaining(&key).await;
    assert!(left.is_none_or(|left| left <= ttl - slept), "not renewed either: {left:?}");
}

async fn locked_function_keeps_running_with_on_lost_signal(store: Store) {
    let (key, client) = (unique_key("signal"), store.client());
    let call = client.on(&key).lease(LEASE).on_lost(OnLost::Signal).run(|held| async {
        let held = held;
        store.remove(&key).await;
        stopped(held.lost()).await;
        tokio::time::sleep(ms(20)).await;
        assert!(held.is_lost());
        assert_eq!(held.remaining(), Duration::ZERO);
        held.check().unwrap_err().kind()
    });

    assert_eq!(call.await.unwrap(), LOST, "the value is not thrown away");
}

async fn strict_call_fails_if_another_holder_may_have_run(store: Store) {
    let (key, client) = (unique_key("strict"), store.client());
    let kind = LockErrorKind::Lost { completed: true };
    let body = async || store.put_foreign(&key, "intruder", Some(ms(50))).await;

    // The release finds another owner, before any renewal did.
    let error = client.on(&key).strict().run(|_| body()).await.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
    assert!(!error.is_retryable());

    // The loss was known before the body ended.
    let request = client.on(&key).lease(LEASE).on_lost(OnLost::Signal).strict();
    let call = request.run(|held| async {
        let held = held;
        body().await;
        stopped(held.lost()).await;
    });
    assert_eq!(call.await.unwrap_err().kind(), kind);

    // With a guard.
    let guard = client.on(&key).strict().acquire().await.unwrap();
    body().await;
    assert_eq!(guard.release().await.unwrap_err().kind(), kind);

    // There is no error without `strict`, or without a loss.
    client.on(&key).run(|_| body()).await.unwrap();
    assert_eq!(client.on(&key).strict().run(|_| async { 1 }).await.unwrap(), 1);
}

async fn guard_learns_of_the_loss(store: Store) {
    let (key, client) = (unique_key("guard"), store.client());
    let guard = client.on(&key).lease(LEASE).acquire().await.unwrap();
    assert!(guard.check().is_ok());

    store.remove(&key).await;
    stopped(guard.lost()).await;

    assert!(guard.is_lost());
    assert_found_at_a_renewal(&guard.check().unwrap_err());
}

async fn scope_of_a_guard_is_dropped_at_the_loss(store: Store) {
    let (key, client, inside) = (unique_key("scope"), store.client(), Inside::default());
    let guard = client.on(&key).lease(LEASE).acquire().await.unwrap();
    store.remove(&key).await;

    let scope = guard.scope(async {
        let _visit = inside.enter();
        never_ends((*guard).clone()).await;
    });

    assert_eq!(stopped(scope).await.unwrap_err().kind(), LOST);
    assert_eq!((inside.total(), inside.now()), (1, 0));
}

async fn lost_hold_that_is_still_in_hand_is_not_in_the_way_of_others(store: Store) {
    let (key, client) = (unique_key("in-hand"), store.client());
    let lost = client.on(&key).lease(LEASE).acquire().await.unwrap();
    store.remove(&key).await;
    stopped(lost.lost()).await;

    let guard = client.on(&key).try_acquire().await.unwrap();
    let guard = guard.expect("the lock is free, as another client would find");
    lost.release().await.unwrap();

    assert_eq!(store.owner_of(&key).await.as_deref(), Some(guard.owner()));
    guard.release().await.unwrap();
    client.on(&key).acquire().await.unwrap().release().await.unwrap();
}

async fn loss_that_extend_finds_frees_the_key_for_its_own_process(store: Store) {
    let (key, client) = (unique_key("extend-finds"), store.client());
    let lost = client.on(&key).lease(LEASE).acquire().await.unwrap();
    store.remove(&key).await;

    // A store that keeps its locks open, or watches them, finds the loss by itself.
    match lost.extend(LEASE).await {
        Ok(()) => _ = stopped(lost.lost()).await,
        Err(error) => assert_eq!(error.kind(), LOST, "{error}"),
    }

    let is_free = async || client.on(&key).try_acquire().await.unwrap().is_some();
    eventually("the key can be taken again", SOON, is_free).await;
}

async fn strict_reports_the_loss_of_any_one_of_several_keys(store: Store) {
    for lost in 0..2 {
        let keys = [unique_key("a"), unique_key("b")];
        let request = store.client().lock_all(keys.each_ref().map(|key| literal(key))).wait(LONG);

        let error = request.strict().run(|_| store.remove(&keys[lost])).await.unwrap_err();

        assert_eq!(error.key(), Some(&*keys[lost]), "{error}");
    }
}

async fn locked_function_is_cancelled_at_max_hold(store: Store) {
    let (key, client, inside) = (unique_key("max-hold"), store.client(), Inside::default());
    let (start, cap) = (Instant::now(), PAST_ONE_LEASE);
    let call = client.on(&key).lease(RENEWED).max_hold(cap).run(|held| {
        let visit = inside.enter();
        async move {
            let _visit = visit;
            never_ends(held).await;
        }
    });

    let error = stopped(call).await.unwrap_err();

    let took = start.elapsed();
    assert_eq!(error.kind(), LockErrorKind::HoldLimit, "{error}");
    assert!(took > cap - ms(50) && took <= cap + slack(&store), "{took:?}");
    assert_eq!(inside.now(), 0);
    let within = bound(&store, ms(200), SOON);
    eventually("the key is gone", within, async || store.owner_of(&key).await.is_none()).await;
}

async fn guard_is_lost_at_max_hold_and_the_key_runs_out(store: Store) {
    let (key, client) = (unique_key("max-hold-guard"), store.client());
    let (start, lease, cap) = (Instant::now(), ms(4_500), ms(4_600));
    let guard = client.on(&key).lease(lease).max_hold(cap).acquire().await.unwrap();

    stopped(guard.lost()).await;

    // No renewal reached past the cap, so the key expires without a release. An uncapped last
    // renewal would leave another third of the lease.
    let left = store.remaining(&key).await;
    let at_most = bound(&store, ms(60), lease / 6);
    assert!(left.is_none_or(|left| left <= at_most), "{left:?} past the cap");
    assert!(start.elapsed() <= cap + slack(&store), "{:?}", start.elapsed());
    assert_eq!(guard.check().unwrap_err().kind(), LockErrorKind::HoldLimit);
    assert_eq!(guard.remaining(), Duration::ZERO);
    eventually("the key is gone", at_most, async || store.owner_of(&key).await.is_none()).await;
    drop(guard);
}

async fn guard_that_outstays_its_max_hold_keeps_nobody_out(store: Store) {
    let (key, client, other) = (unique_key("max-hold-outstayed"), store.client(), store.client());
    let cap = ms(2_000);
    let guard = client.on(&key).lease(cap).max_hold(cap).acquire().await.unwrap();

    let next = other.on(&key).wait(LONG).acquire().await.unwrap();

    assert!(guard.is_lost());
    drop(guard);
    // This waits for the release in the background.
    client.shutdown(LONG).await.unwrap();
    assert_eq!(store.owner_of(&key).await.as_deref(), Some(next.owner()));
}

async fn max_hold_does_not_affect_a_shorter_call(store: Store) {
    let (key, client) = (unique_key("max-hold-short"), store.client());

    let call = client.on(&key).lease(RENEWED).max_hold(ms(60_000)).strict().run(|_| async {
        tokio::time::sleep(PAST_ONE_LEASE).await;
        7
    });

    assert_eq!(call.await.unwrap(), 7);
}

async fn nested_call_is_cancelled_at_its_own_max_hold(store: Store) {
    let (key, client) = (unique_key("max-hold-nested"), store.client());
    let outer = client.on(&key).run(|outer| async {
        let (outer, start, cap) = (outer, Instant::now(), ms(2_000));

        let nested = client.on(&key).lease(cap).max_hold(cap).run(never_ends);
        let error = stopped(nested).await.unwrap_err();

        let took = start.elapsed();
        assert_eq!(error.kind(), LockErrorKind::HoldLimit, "{error}");
        assert!(took > cap - ms(50) && took <= cap + slack(&store), "{took:?}");
        assert!(!outer.is_lost());
        client.on(&key).run(|_| async {}).await.unwrap();
    });

    outer.await.unwrap();
}

async fn nested_guard_is_lost_at_its_own_max_hold(store: Store) {
    let (key, client) = (unique_key("max-hold-nested-guard"), store.client());
    let outer = client.on(&key).run(|outer| async {
        let outer = outer;
        let guard = client.on(&key).lease(ms(2_000)).max_hold(ms(2_000)).acquire().await.unwrap();
        assert!(guard.remaining() <= ms(2_000));

        stopped(guard.lost()).await;

        assert_eq!(guard.check().unwrap_err().kind(), LockErrorKind::HoldLimit);
        assert_eq!(guard.remaining(), Duration::ZERO);
        assert!(!outer.is_lost());
    });

    outer.await.unwrap();
}

async fn long_locked_function_keeps_the_lock(store: Store) {
    let (key, client, other) = (unique_key("long"), store.client(), store.client());
    let call = client.on(&key).lease(RENEWED).strict().run(|held| async {
        let held = held;
        for _ in 0..20 {
            tokio::time::sleep(PAST_ONE_LEASE / 20).await;
            assert!(!held.is_lost());
            assert!(other.on(&key).try_acquire().await.unwrap().is_none());
        }
    });

    call.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn frozen_holder_finds_its_lock_lost_at_the_first_look() {
    let store = Store::memory();
    let (key, client, inside) = (unique_key("frozen"), store.client(), Inside::default());
    let guard = client.on(&key).lease(LEASE).acquire().await.unwrap();
    let mut scope = std::pin::pin!(guard.scope(async {
        let _visit = inside.enter();
        tokio::task::yield_now().await;
        panic!("polled after the deadline");
    }));
    assert!(crate::common::poll_once(scope.as_mut()).await.is_pending());

    // Nothing runs while the clock jumps, as after SIGSTOP or a suspend.
    tokio::time::advance(LEASE * 2).await;

    assert!(guard.is_lost(), "before anything was sent");
    assert_eq!(scope.await.unwrap_err().kind(), LOST);
    assert_eq!(inside.now(), 0);
    assert!(store.client().on(&key).try_acquire().await.unwrap().is_some());
}

/// The lock ends before the call has registered for a wake-up, so the call must wake itself. Only the
/// memory store answers within a poll.
#[tokio::test(start_paused = true)]
async fn function_whose_lock_ends_in_its_first_poll_is_cancelled() {
    let store = Store::memory();
    let call = store.client().on("k").run(async |held| {
        store.remove("k").now_or_never().unwrap();
        held.extend(LONG).now_or_never().unwrap().unwrap_err();
        pending::<()>().await;
    });

    assert_eq!(stopped(call).await.unwrap_err().kind(), LOST);
}

/// Uses real time, because the thread is blocked. That also keeps the lock from being renewed.
#[tokio::test]
async fn locked_function_does_not_begin_if_creating_its_future_outlasts_the_lease() {
    let (client, inside) = (LockClient::in_memory(), Inside::default());
    let request = client.lock(LockKey::literal("slow")).lease(ms(200));
    let call = request.run(|held| {
        while !held.is_lost() {
            std::thread::yield_now();
        }
        async { inside.enter() }
    });

    let error = call.await.err().expect("the lock is over");

    assert_eq!(error.kind(), LOST, "{error}");
    assert_eq!(inside.total(), 0);
}
