//! One client, many runtimes: in turn, in parallel, of every kind, stopped and gone.
//!
//! Plain tests with runtimes of their own; time is real.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

use distlock::LockErrorKind;
use distlock::settings::Release;
use testkit::{
    Orders, Process, RedisServer, Store, eventually_blocking, on_every_store_without_a_runtime,
    patient, unique_key,
};
use tokio::runtime::{Builder, Runtime};

use crate::common::{
    Inside, LONG, LockText, PAST_ONE_LEASE, RENEWED, SOON, StandsNow, WOKEN, calls_wait, literal,
    ms, unpolled,
};

on_every_store_without_a_runtime! {
    client_is_used_from_one_runtime_after_the_other,
    client_is_used_from_several_runtimes_in_parallel,
    lock_passes_from_a_runtime_to_another_one,
    waiter_of_a_runtime_that_stopped_is_skipped,
    call_left_behind_in_a_stopped_runtime_holds_nothing_up,
    idle_runtime_does_not_take_the_wake_up_for_a_renewal,
    runtime_that_ends_releases_the_locks_of_its_calls,
    guard_outlives_its_runtime,
    release_in_the_background_needs_no_runtime_after_the_call,
    call_outside_of_any_runtime_is_refused,
    calls_without_a_pause_let_the_others_of_their_thread_run,
    locked_function_that_blocks_the_only_thread_lets_others_wait_in_order,
}

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn multi_thread() -> Runtime {
    Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn poll_outside<F: Future>(future: std::pin::Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

fn client_is_used_from_one_runtime_after_the_other(store: &Store) {
    let (key, client) = (unique_key("in-turn"), store.client());
    let stands = StandsNow::of(store, &key);
    for round in 0..6 {
        let runtime = if round % 2 == 0 { current_thread() } else { multi_thread() };
        runtime.block_on(async {
            client.on(&key).run(|_| async {}).await.unwrap();
            let guard = client.on(&key).acquire().await.unwrap();
            let waiter = tokio::spawn(client.on(&key).acquire());
            tokio::task::yield_now().await;
            guard.release().await.unwrap();
            waiter.await.unwrap().unwrap().release().await.unwrap();
        });
        // The waiter may have got the lock locally while its request to join the store's queue was
        // in flight. That request is undone in the background.
        eventually_blocking("nothing is left", SOON, || stands.owner().is_none());
    }
}

fn client_is_used_from_several_runtimes_in_parallel(store: &Store) {
    let (key, client, inside) = (unique_key("parallel"), store.client(), Inside::default());
    thread::scope(|scope| {
        for number in 0..4 {
            let (key, client, inside) = (&key, &client, &inside);
            scope.spawn(move || {
                let runtime = if number % 2 == 0 { current_thread() } else { multi_thread() };
                runtime.block_on(async {
                    for _ in 0..25 {
                        let call = client.on(key).wait(LONG).run(|_| async {
                            let _visit = inside.enter();
                            tokio::time::sleep(Duration::from_micros(200)).await;
                        });
                        call.await.unwrap();
                    }
                });
            });
        }
    });

    assert_eq!((inside.total(), inside.most()), (100, 1));
}

fn lock_passes_from_a_runtime_to_another_one(store: &Store) {
    let (key, client) = (unique_key("passes"), store.client());
    let (first, second) = (current_thread(), current_thread());
    let guard = first.block_on(client.on(&key).acquire()).unwrap();
    // `first` exists, but nobody polls it from here on.
    let waiter = client.clone();
    let dropped = thread::spawn(move || {
        eventually_blocking("the second call waits", SOON, || !waiter.held().waiting().is_empty());
        drop(guard);
    });

    let guard = second.block_on(client.on(&key).wait(LONG).acquire()).unwrap();

    dropped.join().unwrap();
    second.block_on(guard.release()).unwrap();
    drop(first);
    let stands = StandsNow::of(store, &key);
    eventually_blocking("the key is free", SOON, || stands.owner().is_none());
}

fn waiter_of_a_runtime_that_stopped_is_skipped(store: &Store) {
    let (key, client) = (unique_key("stopped-waiter"), unpolled(store.builder()));
    let (stopped, running) = (current_thread(), current_thread());
    let holder = unpolled(store.builder());
    let guard = running.block_on(holder.on(&key).acquire()).unwrap();
    let mut waiter = pin!(client.on(&key).wait(LONG).acquire());
    stopped.block_on(async {
        tokio::select! {
            outcome = waiter.as_mut() => panic!("it did not wait: {outcome:?}"),
            () = calls_wait(&client, &key, 1) => {}
        }
    });
    // `waiter` is first in line, but is no longer polled.
    running.block_on(guard.release()).unwrap();

    let start = Instant::now();
    let guard = running.block_on(client.on(&key).wait(LONG).acquire()).unwrap();

    // This takes one or two claim leases of 500 ms.
    assert!(start.elapsed() < WOKEN, "{:?}", start.elapsed());
    running.block_on(guard.release()).unwrap();
    // When polled again, `waiter` gets its turn.
    stopped.block_on(async { waiter.await.unwrap().release().await.unwrap() });
}

fn call_left_behind_in_a_stopped_runtime_holds_nothing_up(store: &Store) {
    let (key, client) = (unique_key("left-behind"), store.client());
    let (stopped, running) = (current_thread(), current_thread());
    let stands = StandsNow::of(store, &key);
    {
        let mut call = pin!(client.on(&key).acquire());
        // The first polls connect and send; the answer is not read.
        for _ in 0..3 {
            let polled = stopped.block_on(crate::common::poll_once(call.as_mut()));
            if polled.is_ready() {
                break;
            }
        }
    }

    eventually_blocking("what it had sent is undone", SOON, || stands.owner().is_none());
    running.block_on(client.on(&key).run(|_| async {})).unwrap();
    drop(stopped);
}

fn runtime_that_ends_releases_the_locks_of_its_calls(store: &Store) {
    let (key, client, inside) = (unique_key("ended"), store.client(), Inside::default());
    let runtime = multi_thread();
    let stands = StandsNow::of(store, &key);
    for key in [&key, &unique_key("ended-too")] {
        let request = client.on(key);
        let visits = inside.clone();
        runtime.spawn(request.run(move |_| async move {
            let _visit = visits.enter();
            std::future::pending::<()>().await;
        }));
    }
    eventually_blocking("both are in", SOON, || inside.now() == 2);

    drop(runtime);

    assert_eq!(inside.now(), 0);
    eventually_blocking("released without its runtime", SOON, || stands.owner().is_none());
}

/// The driver sends the release if the caller's runtime is dropped or no longer polled.
fn release_in_the_background_needs_no_runtime_after_the_call(store: &Store) {
    let client = store.client();
    for ends in [false, true] {
        let key = unique_key("left-behind");
        let stands = StandsNow::of(store, &key);
        let runtime = current_thread();
        let request = client.on(&key).lease(ms(60_000)).release(Release::Background);

        runtime.block_on(request.run(|_| async {})).unwrap();

        let stopped = (!ends).then_some(runtime);
        eventually_blocking("it is free", SOON, || stands.owner().is_none());
        drop(stopped);
        current_thread().block_on(async {
            let guard = client.on(&key).try_acquire().await.unwrap();
            guard.expect("it is free").release().await.unwrap();
        });
    }
}

fn guard_outlives_its_runtime(store: &Store) {
    let (key, client) = (unique_key("outlives"), store.client());
    let runtime = current_thread();
    let guard = runtime.block_on(client.on(&key).acquire()).unwrap();
    drop(runtime);
    let stands = StandsNow::of(store, &key);
    assert_eq!(stands.owner().as_deref(), Some(guard.owner()));

    current_thread().block_on(guard.release()).unwrap();

    assert_eq!(stands.owner(), None);
}

fn call_outside_of_any_runtime_is_refused(store: &Store) {
    let (key, client) = (unique_key("outside"), store.client());

    let call = pin!(client.on(&key).acquire());

    let Poll::Ready(Err(error)) = poll_outside(call) else { panic!("it cannot be waited for") };
    assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
    assert!(error.to_string().contains("tokio"), "{error}");
}

/// Calls that are refused at once, or served by the memory store, have nothing to wait for. Unless
/// they yield, a loop of them starves the holder.
fn calls_without_a_pause_let_the_others_of_their_thread_run(store: &Store) {
    let (key, client) = (unique_key("spins"), store.client());
    let (done, is_done) = std::sync::mpsc::channel();
    // Use a separate thread, which can be abandoned if it spins for ever.
    thread::spawn(move || {
        current_thread().block_on(async {
            let guard = client.on(&key).acquire().await.unwrap();
            let holder = tokio::spawn(async move {
                tokio::time::sleep(ms(10)).await;
                guard.release().await.unwrap();
            });
            while client.on(&key).try_acquire().await.unwrap().is_none() {}
            holder.await.unwrap();
            while_another_sleeps(async || client.on(&key).run(|_| async {}).await.unwrap()).await;
            while_another_sleeps(async || client.holder(literal(&key)).await.unwrap()).await;
            while_another_sleeps(async || client.on("").acquire().await.unwrap_err()).await;
            client.shutdown(SOON).await.unwrap();
            while_another_sleeps(async || client.on(&key).acquire().await.unwrap_err()).await;
        });
        done.send(()).unwrap();
    });
    assert_eq!(is_done.recv_timeout(LONG / 2), Ok(()));
}

async fn while_another_sleeps<T>(call: impl AsyncFn() -> T) {
    let other = tokio::spawn(tokio::time::sleep(ms(10)));
    while !other.is_finished() {
        call().await;
    }
}

fn locked_function_that_blocks_the_only_thread_lets_others_wait_in_order(store: &Store) {
    let (key, client) = (unique_key("blocked"), store.client());
    let runtime = current_thread();
    runtime.block_on(async {
        let body = client.on(&key).run(|_| async {
            thread::sleep(ms(100));
            1
        });
        let next = client.on(&key).run(|_| async { 2 });
        let (first, second) = tokio::join!(body, next);
        assert_eq!((first.unwrap(), second.unwrap()), (1, 2));
    });
}

// On Redis alone: on the memory store nothing runs beside the runtimes of the callers.

#[test]
fn hold_of_a_runtime_that_is_not_polled_is_renewed() {
    let store = Store::redis();
    let (key, client) = (unique_key("not-polled"), store.client());
    let runtime = current_thread();
    let guard = runtime.block_on(client.on(&key).lease(RENEWED).acquire()).unwrap();
    let stands = StandsNow::of(&store, &key);

    thread::sleep(PAST_ONE_LEASE);

    assert!(!guard.is_lost());
    assert_eq!(stands.owner().as_deref(), Some(guard.owner()));
    // Extend the lease, so that only a release can free the key.
    runtime.block_on(guard.extend(LONG)).unwrap();
    drop(guard);
    eventually_blocking("released, without its runtime", SOON, || stands.owner().is_none());
    drop(runtime);
}

#[test]
fn locked_function_that_blocks_every_worker_keeps_its_lock() {
    let store = Store::redis();
    let (key, client) = (unique_key("starved"), store.client());
    for runtime in [current_thread(), multi_thread()] {
        let other = store.client();
        let call = client.on(&key).lease(RENEWED).strict().run(|held| async move {
            let done = Arc::new(AtomicBool::new(false));
            for _ in 0..4 {
                let done = Arc::clone(&done);
                tokio::spawn(async move {
                    while !done.load(Ordering::Relaxed) {
                        thread::sleep(ms(5));
                    }
                });
            }
            thread::sleep(PAST_ONE_LEASE);
            done.store(true, Ordering::Relaxed);
            assert!(!held.is_lost());
        });
        runtime.block_on(call).unwrap();
        assert!(runtime.block_on(other.on(&key).try_acquire()).unwrap().is_some());
    }
}

#[test]
fn client_is_dropped_while_its_guards_live_on() {
    let store = Store::redis();
    let key = unique_key("client-dropped");
    let runtime = current_thread();
    let client = store.client();
    let guard = runtime.block_on(client.on(&key).lease(RENEWED).acquire()).unwrap();
    drop(client);

    thread::sleep(PAST_ONE_LEASE);

    assert!(!guard.is_lost(), "renewed as long as the guard lives");
    runtime.block_on(guard.release()).unwrap();
    assert_eq!(StandsNow::of(&store, &key).owner(), None);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn dropped_clients_leave_no_thread_behind() {
    // Counts in a process of its own, since other tests have driver threads, too.
    let Some(orders) = Orders::given() else {
        let server = RedisServer::shared();
        let this_test = "programs::runtimes::dropped_clients_leave_no_thread_behind";
        assert!(Process::start(this_test, &[("url", server.url())]).wait(2 * LONG));
        return;
    };
    let drivers = || {
        std::fs::read_dir("/proc/self/task")
            .unwrap()
            .filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok())
            .filter(|name| name.starts_with("distlock-drive"))
            .count()
    };
    let (runtime, key) = (current_thread(), unique_key("clients"));
    for _ in 0..20 {
        let client = patient(orders.text("url")).build().unwrap();
        let _guard = runtime.block_on(client.on(&key).wait(LONG).acquire()).unwrap();
        eventually_blocking("a driver renews the lock", SOON, || drivers() > 0);
    }
    eventually_blocking("the driver threads end with their clients", SOON, || drivers() == 0);
}

/// A waker of the user's runs on the driver's thread. If it panics, other holds are renewed all the same.
#[test]
fn panic_of_a_waker_does_not_end_the_renewals() {
    struct Panics;

    impl std::task::Wake for Panics {
        fn wake(self: Arc<Self>) {
            panic!("of a waker, on purpose");
        }
    }

    let store = Store::redis();
    let (key, client, runtime) = (unique_key("waker"), store.client(), multi_thread());
    let renewed = runtime.block_on(client.on(&unique_key("renewed")).lease(RENEWED).acquire());
    let renewed = renewed.unwrap();
    let guard = runtime.block_on(store.client().on(&key).acquire()).unwrap();
    let _entered = runtime.enter();
    let mut waiter = Box::pin(client.on(&key).wait(LONG).acquire());
    // Poll until the call is queued. With a slow store the driver has no waiter to wake before
    // that.
    eventually_blocking("it stands in the queue", SOON, || {
        let waker = Waker::noop();
        assert!(waiter.as_mut().poll(&mut Context::from_waker(waker)).is_pending());
        let Store::Redis(server) = &store else { unreachable!() };
        let queue = format!("distlock:{{{key}}}:queue");
        let redis = redis::Client::open(server.url()).unwrap();
        let count: usize =
            redis::Commands::zcard(&mut redis.get_connection().unwrap(), queue).unwrap();
        count == 1
    });
    let waker = Waker::from(Arc::new(Panics));
    assert!(waiter.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

    // The driver hears of the grant, and wakes the waiter.
    runtime.block_on(guard.release()).unwrap();
    thread::sleep(PAST_ONE_LEASE);

    assert!(!renewed.is_lost(), "{renewed:?}");
    drop(waiter);
    runtime.block_on(renewed.release()).unwrap();
}

/// On the memory store, each runtime has a driver of its own, and all of them sleep on one signal.
fn idle_runtime_does_not_take_the_wake_up_for_a_renewal(store: &Store) {
    let (client, idle) = (store.client(), current_thread());
    let hold = async |lease| {
        let guard = client.on(&unique_key("idle")).lease(lease).wait(LONG).acquire().await;
        // The driver goes to sleep.
        tokio::time::sleep(ms(10)).await;
        guard.unwrap()
    };
    let _of_idle = idle.block_on(hold(LONG));

    current_thread().block_on(async {
        let (_long, short) = (hold(LONG).await, hold(RENEWED).await);
        tokio::time::sleep(PAST_ONE_LEASE).await;

        short.check().unwrap();
    });
}
