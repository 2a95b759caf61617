//! Graceful shutdown of a client.

use std::pin::pin;
use std::time::Duration;

use distlock::settings::OnLost;
use distlock::{LockClient, LockErrorKind};
use testkit::{
    Proxy, RedisServer, Store, acquire_command, eventually, on_every_store, patient, unique_key,
    woken_within,
};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::common::{
    Inside, LONG, LockText, PAST_ONE_LEASE, RENEWED, SOON, bound, connected, freed,
    freed_after_a_moment, literal, ms, poll_once, queued, slack,
};

on_every_store! {
    idle_client_shuts_down_immediately,
    locked_functions_may_finish_until_the_deadline,
    endless_locked_functions_are_cancelled_and_their_locks_released,
    waiters_fail_with_shut_down_and_leave_the_queue,
    new_callers_are_refused,
    guard_keeps_its_key_but_is_no_longer_renewed: leases,
    guard_dropped_after_the_shut_down_frees_its_lock,
    locked_function_keeps_running_with_on_lost_signal,
    release_under_way_is_waited_for,
    dropped_shutdown_leaves_what_is_held,
    other_clients_are_not_touched,
}

async fn idle_client_shuts_down_immediately(store: Store) {
    let client = store.client();
    let start = Instant::now();

    client.shutdown(LONG).await.unwrap();
    client.shutdown(LONG).await.unwrap();

    assert!(start.elapsed() <= slack(&store), "{:?}", start.elapsed());
}

async fn locked_functions_may_finish_until_the_deadline(store: Store) {
    let (key, client) = (unique_key("grace"), store.client());
    let (go, gone) = oneshot::channel::<()>();
    let (begin, begun) = oneshot::channel::<()>();
    let inner = client.on(&key).wait(ms(0));
    let call = tokio::spawn(client.on(&key).run(|_| async move {
        begin.send(()).unwrap();
        gone.await.unwrap();
        // A nested call may still enter a lock that its chain already holds.
        inner.run(|_| async { 7 }).await.unwrap()
    }));
    begun.await.unwrap();
    let start = Instant::now();
    let mut shutdown = pin!(client.shutdown(LONG));
    assert!(poll_once(shutdown.as_mut()).await.is_pending());
    let refused = client.on(&key).try_acquire().await.unwrap_err();
    assert_eq!(refused.kind(), LockErrorKind::ShutDown);

    go.send(()).unwrap();

    assert_eq!(call.await.unwrap().unwrap(), 7);
    shutdown.await.unwrap();
    let took = start.elapsed();
    assert!(took <= slack(&store), "as soon as all is released: {took:?}");
    assert_eq!(store.owner_of(&key).await, None);
}

async fn endless_locked_functions_are_cancelled_and_their_locks_released(store: Store) {
    let (client, inside) = (connected(&store).await, Inside::default());
    // `shutdown` gives the releases one second. Stores that write each to disk need that for a few
    // dozen on a busy machine.
    let count = if store.has_paused_time() || matches!(store, Store::Redis(_)) { 50 } else { 5 };
    let keys: Vec<_> = (0..count).map(|_| unique_key("shutdown")).collect();
    let calls: Vec<_> = keys
        .iter()
        .map(|key| {
            let visits = inside.clone();
            tokio::spawn(client.on(key).run(move |_| async move {
                let _visit = visits.enter();
                std::future::pending::<()>().await;
            }))
        })
        .collect();
    eventually("all are in", SOON, async || inside.now() == count).await;
    let start = Instant::now();

    client.shutdown(ms(100)).await.unwrap();

    let took = start.elapsed();
    // More than a second past the deadline, `shutdown` would have returned an error.
    assert!(took >= ms(100) && took <= ms(100) + slack(&store), "{took:?}");
    assert_eq!(inside.now(), 0, "all bodies are dropped");
    for key in &keys {
        freed_after_a_moment(&store, key).await;
    }
    for call in calls {
        assert_eq!(call.await.unwrap().unwrap_err().kind(), LockErrorKind::ShutDown);
    }
}

async fn waiters_fail_with_shut_down_and_leave_the_queue(store: Store) {
    let (key, client) = (unique_key("waiters"), store.client());
    let guard = store.client().on(&key).acquire().await.unwrap();
    let waiters: Vec<_> =
        (0..3).map(|_| tokio::spawn(client.on(&key).wait(LONG).acquire())).collect();
    queued(&store, &key, 1).await;
    let start = Instant::now();

    client.shutdown(LONG).await.unwrap();

    for waiter in waiters {
        let error = waiter.await.unwrap().unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::ShutDown, "{error}");
    }
    assert!(start.elapsed() <= slack(&store), "{:?}", start.elapsed());
    if let Store::Redis(server) = &store {
        let queue = format!("distlock:{{{key}}}:queue");
        let left: usize =
            redis::AsyncCommands::zcard(&mut server.connection().await, queue).await.unwrap();
        assert_eq!(left, 0, "no place is left behind when shutdown returns");
    }
    assert!(!guard.is_lost());
}

async fn new_callers_are_refused(store: Store) {
    let (key, client) = (unique_key("refused"), store.client());
    client.shutdown(Duration::ZERO).await.unwrap();

    for wait in [ms(0), ms(1_000)] {
        let error = client.on(&key).wait(wait).acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::ShutDown);
        assert!(!error.is_retryable());
    }
    assert!(client.on(&key).try_acquire().await.is_err());
    assert_eq!(store.owner_of(&key).await, None);
}

async fn guard_keeps_its_key_but_is_no_longer_renewed(store: Store) {
    let (key, client) = (unique_key("by-hand"), store.client());
    let guard = client.on(&key).lease(ms(4_000)).acquire().await.unwrap();
    let start = Instant::now();

    let error = client.shutdown(ms(50)).await.unwrap_err();

    // `shutdown` gives up a second after the deadline on code that it cannot stop.
    assert_eq!(error.kind(), LockErrorKind::ShutDown, "{error}");
    assert!(error.to_string().contains(&key), "it says which one: {error}");
    assert!(error.to_string().starts_with("a guard"), "and who holds it: {error}");
    let took = start.elapsed();
    assert!(took < bound(&store, ms(1_100), ms(2_500)), "long before the lease ends: {took:?}");
    assert!(guard.is_lost());
    assert_eq!(guard.check().unwrap_err().kind(), LockErrorKind::ShutDown);
    assert_eq!(store.owner_of(&key).await.as_deref(), Some(guard.owner()), "not taken away");
    eventually("it runs out", SOON, async || store.owner_of(&key).await.is_none()).await;
}

async fn guard_dropped_after_the_shut_down_frees_its_lock(store: Store) {
    let (key, client) = (unique_key("late-drop"), store.client());
    let guard = client.on(&key).acquire().await.unwrap();
    client.shutdown(Duration::ZERO).await.unwrap_err();

    drop(guard);

    freed(&store, &key).await;
}

async fn locked_function_keeps_running_with_on_lost_signal(store: Store) {
    let (key, client) = (unique_key("signal"), store.client());
    let (begin, begun) = oneshot::channel::<()>();
    let call = tokio::spawn(client.on(&key).on_lost(OnLost::Signal).run(|held| async move {
        begin.send(()).unwrap();
        held.lost().await;
        held.check().unwrap_err().kind()
    }));
    begun.await.unwrap();

    client.shutdown(ms(20)).await.unwrap();

    assert_eq!(call.await.unwrap().unwrap(), LockErrorKind::ShutDown);
    assert_eq!(store.owner_of(&key).await, None);
}

async fn release_under_way_is_waited_for(store: Store) {
    let (key, client) = (unique_key("under-way"), store.client());
    let guard = client.on(&key).acquire().await.unwrap();
    let releasing = tokio::spawn(guard.release());
    let dropped = client.on(&unique_key("under-way")).acquire().await.unwrap();
    let dropped_key = dropped.key().to_owned();
    drop(dropped);

    client.shutdown(LONG).await.unwrap();

    assert_eq!(store.owner_of(&key).await, None);
    assert_eq!(store.owner_of(&dropped_key).await, None);
    releasing.await.unwrap().unwrap();
}

async fn dropped_shutdown_leaves_what_is_held(store: Store) {
    let (key, client) = (unique_key("dropped"), store.client());
    let guard = client.on(&key).lease(RENEWED).acquire().await.unwrap();

    assert!(tokio::time::timeout(ms(50), client.shutdown(LONG)).await.is_err());

    tokio::time::sleep(PAST_ONE_LEASE).await;
    assert!(!guard.is_lost(), "still renewed");
    assert_eq!(client.on(&key).acquire().await.unwrap_err().kind(), LockErrorKind::ShutDown);
    guard.release().await.unwrap();
    client.shutdown(LONG).await.unwrap();
}

async fn other_clients_are_not_touched(store: Store) {
    let (key, client, other) = (unique_key("other"), store.client(), store.client());
    let guard = other.on(&key).lease(RENEWED).acquire().await.unwrap();

    client.shutdown(Duration::ZERO).await.unwrap();
    tokio::time::sleep(PAST_ONE_LEASE).await;

    assert!(!guard.is_lost());
    assert!(other.on(&unique_key("other")).acquire().await.is_ok());
}

/// After the shutdown the hold is over, but the key is still in the store.
#[tokio::test]
async fn release_of_a_guard_after_the_shut_down_is_waited_for() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = LockClient::builder().url(proxy.url()).lease(LONG).build().unwrap();
    let key = unique_key("late-guard");
    let guard = client.on(&key).acquire().await.unwrap();
    client.shutdown(Duration::ZERO).await.unwrap_err();
    proxy.delay_requests(ms(300));

    guard.release().await.unwrap();

    let left: Option<String> =
        redis::AsyncCommands::get(&mut server.connection().await, key).await.unwrap();
    assert_eq!(left, None);
}

#[tokio::test]
async fn release_without_a_reply_is_named_as_a_cause() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = patient(proxy.url()).lease(LONG).build().unwrap();
    let (begin, mut begun) = mpsc::unbounded_channel();
    tokio::spawn(client.leader(literal("leader")).run(move |term| {
        begin.send(()).unwrap();
        async move { term.stopping().await }
    }));
    begun.recv().await.unwrap();
    proxy.delay_replies(LONG);

    let error = client.shutdown(ms(100)).await.unwrap_err().to_string();

    assert!(error.contains(r#""leader""#) && error.contains("not confirmed"), "{error}");
}

/// Otherwise the call would join the queue after its waiters were notified, and wait in vain.
#[tokio::test]
async fn try_under_way_at_the_shut_down_is_refused_and_queues_nowhere() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client =
        LockClient::builder().url(proxy.url()).response_timeout(LONG).wait(LONG).build().unwrap();
    let other = patient(server.url()).build().unwrap();
    let key = unique_key("late-try");
    let guard = other.on(&key).acquire().await.unwrap();
    let gate = proxy.hold_next_reply(acquire_command());
    let call = tokio::spawn(client.on(&key).acquire());
    gate.reached().await;

    let mut shutdown = Box::pin(client.shutdown(LONG));
    assert!(poll_once(shutdown.as_mut()).await.is_pending());
    gate.open();

    let error = woken_within(SOON, call).await.expect("told soon").unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::ShutDown, "{error}");
    shutdown.await.unwrap();
    drop(guard);
}

/// A call was dropped on a runtime that is no longer polled. Its request may still arrive, but the
/// store reports no lock for it.
#[tokio::test]
async fn call_given_up_on_a_silent_runtime_does_not_hold_it_up() {
    let store = Store::Redis(RedisServer::shared());
    let (key, client) = (unique_key("given-up"), store.client());
    let call = client.on(&key);
    let silent = tokio::task::spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            call.clone().run(|_| async {}).await.unwrap();
            assert!(poll_once(pin!(call.run(|_| async {}))).await.is_pending());
        });
        runtime
    });
    let silent = silent.await.unwrap();
    let start = Instant::now();

    client.shutdown(LONG).await.unwrap();

    assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
    assert_eq!(store.owner_of(&key).await, None);
    silent.shutdown_background();
}
