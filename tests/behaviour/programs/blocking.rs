//! The blocking API.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, panic_any};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use distlock::blocking::{BlockingClient, BlockingGuard};
use distlock::settings::LockOptions;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use futures_util::FutureExt;
use testkit::{
    CommandLog, Proxy, RedisServer, Store, on_every_store_without_a_runtime, patient, unique_key,
};
use tokio::task::coop::consume_budget;

on_every_store_without_a_runtime! {
    a_call_outlives_the_client,
    a_nested_call_enters,
    a_panic_releases,
    a_wait_ends_in_time,
    max_hold_ends_renewal_but_not_the_locked_function: short,
    several_keys_are_held_together,
    threads_of_several_instances_exclude_each_other,
    tokens_are_to_be_had,
    works_on_a_thread_of_a_runtime,
}

/// A new client that is on no runtime. Its timeouts are long, because a single try that has to
/// connect fails with them.
fn client(store: &Store) -> BlockingClient {
    let slow = Duration::from_secs(20);
    store.builder().connect_timeout(slow).response_timeout(slow).build().unwrap().blocking()
}

fn key(text: &str) -> LockKey {
    LockKey::literal(text.to_owned())
}

fn waiting(wait: Duration) -> LockOptions {
    LockOptions::new().wait(wait)
}

fn threads_of_several_instances_exclude_each_other(store: &Store) {
    let name = unique_key("blocking");
    let (inside, sections) = (AtomicUsize::new(0), AtomicUsize::new(0));
    thread::scope(|scope| {
        for _ in 0..3 {
            let locks = client(store);
            let (name, inside, sections) = (&name, &inside, &sections);
            for _ in 0..3 {
                let locks = locks.clone();
                scope.spawn(move || {
                    for _ in 0..20 {
                        let patient = waiting(Duration::from_mins(1));
                        let body = |_| {
                            assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
                            thread::yield_now();
                            inside.fetch_sub(1, Ordering::SeqCst);
                            sections.fetch_add(1, Ordering::SeqCst);
                        };
                        locks.lock(key(name)).options(patient).run(body).unwrap();
                    }
                });
            }
        }
    });

    assert_eq!(sections.into_inner(), 3 * 3 * 20);
}

fn a_wait_ends_in_time(store: &Store) {
    let name = unique_key("blocking");
    let guard = client(store).lock(key(&name)).acquire().unwrap();
    // Long enough for the store to reply, however busy the machine is.
    let wait = Duration::from_secs(1);
    let other = client(store);
    // Connect first: that alone may take longer than the wait.
    assert!(other.lock(key(&name)).try_acquire().unwrap().is_none());

    let started = Instant::now();
    let error = other.lock(key(&name)).options(waiting(wait)).acquire().unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Timeout);
    // The holder renews its lock for ever.
    assert!(started.elapsed() >= wait && started.elapsed() < 5 * wait, "{:?}", started.elapsed());
    assert!(other.lock(key(&name)).try_acquire().unwrap().is_none());
    guard.release().unwrap();
    // The lock may still be reserved for the caller that timed out, until its client has left the
    // queue.
    let patient = waiting(Duration::from_mins(1));
    other.lock(key(&name)).options(patient).acquire().unwrap().release().unwrap();
}

fn a_nested_call_enters(store: &Store) {
    let (locks, name) = (client(store), unique_key("blocking"));

    let depth = locks.lock(key(&name)).run(|outer| {
        locks.lock(key(&name)).run(|inner| {
            assert_eq!(inner.owner(), outer.owner());
            2
        })
    });

    assert_eq!(depth.unwrap().unwrap(), 2);
    assert!(client(store).lock(key(&name)).try_acquire().unwrap().is_some());
}

fn a_panic_releases(store: &Store) {
    let (locks, name) = (client(store), unique_key("blocking"));

    let panicked = thread::spawn({
        let name = name.clone();
        move || locks.lock(key(&name)).run(|_| panic!("on purpose"))
    });

    panicked.join().unwrap_err();
    let patient = waiting(Duration::from_mins(1));
    let started = Instant::now();
    client(store).lock(key(&name)).options(patient).acquire().unwrap().release().unwrap();
    // Long before the lease of ten seconds ends.
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
}

/// The panic may end the program, and with it a release in the background.
#[test]
fn panic_reaches_the_caller_only_after_the_release() {
    #[distributed_lock(key = "panics", client = locks)]
    fn with_attribute(locks: &LockClient, work: &dyn Fn()) -> Result<(), LockError> {
        work();
        Ok(())
    }
    fn with_closure(locks: &LockClient, work: &dyn Fn()) -> Result<(), LockError> {
        locks.blocking().lock(key("panics")).run(|_| work())
    }
    let (server, long) = (RedisServer::start(), Duration::from_mins(1));
    for call in [with_attribute, with_closure] {
        let proxy = Proxy::start(server.address());
        let locks = patient(proxy.url()).wait(long).lease(long).build().unwrap();
        let work = || {
            proxy.delay_requests(Duration::from_millis(300));
            panic_any(7_u8);
        };

        let payload = catch_unwind(AssertUnwindSafe(|| call(&locks, &work))).unwrap_err();

        assert!(!server.run::<bool>(&["EXISTS", "panics"]));
        assert_eq!(payload.downcast_ref(), Some(&7_u8));
    }
}

fn max_hold_ends_renewal_but_not_the_locked_function(store: &Store) {
    let (locks, name) = (client(store), unique_key("blocking"));
    // The lock must be renewed once to reach its limit, and two seconds are left for that.
    let (lease, limit) = (Duration::from_secs(3), Duration::from_millis(3_500));
    let capped = LockOptions::new().lease(lease).max_hold(limit).strict();
    let long = Duration::from_secs(20);

    let mut went_on = false;
    let outcome = locks.lock(key(&name)).options(capped).run(|held| {
        let deadline = Instant::now() + long;
        while !held.is_lost() {
            assert!(Instant::now() < deadline, "renewed past max_hold");
            thread::sleep(Duration::from_millis(1));
        }
        went_on = true;
    });

    assert!(went_on);
    assert_eq!(outcome.unwrap_err().kind(), LockErrorKind::HoldLimit);
    let patient = waiting(long);
    client(store).lock(key(&name)).options(patient).acquire().unwrap().release().unwrap();
}

fn several_keys_are_held_together(store: &Store) {
    let (locks, a, b) = (client(store), unique_key("a"), unique_key("b"));
    let other = client(store);

    let guard = locks.lock_all([key(&b), key(&a)]).acquire().unwrap();

    assert!(other.lock(key(&a)).try_acquire().unwrap().is_none());
    assert!(other.lock(key(&b)).try_acquire().unwrap().is_none());
    guard.release().unwrap();
    assert!(other.lock_all([key(&a), key(&b)]).try_acquire().unwrap().is_some());
}

fn tokens_are_to_be_had(store: &Store) {
    let (locks, name) = (client(store), unique_key("blocking"));
    let token = || locks.lock(key(&name)).run(|held| held.blocking_fencing_token());

    let first = token().unwrap().unwrap();

    assert!(token().unwrap().unwrap() > first);
}

fn a_call_outlives_the_client(store: &Store) {
    let name = unique_key("blocking");
    for _ in 0..20 {
        let request = client(store).lock(key(&name));
        let guard = request.acquire().unwrap();
        guard.release().unwrap();
    }

    assert!(client(store).lock(key(&name)).try_acquire().unwrap().is_some());
}

fn works_on_a_thread_of_a_runtime(store: &Store) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (locks, name) = (client(store), unique_key("blocking"));
        // Use up the task's budget, which nothing refills while the call blocks.
        while consume_budget().now_or_never().is_some() {}
        locks.lock(key(&name)).run(|_| ()).unwrap();
    });
}

/// Thread-locals are dropped in reverse order, so that of tokio is gone by then.
#[test]
fn a_guard_is_released_by_the_destructor_of_a_thread_local() {
    struct Releases(Cell<Option<BlockingGuard>>);

    impl Drop for Releases {
        fn drop(&mut self) {
            self.0.take().unwrap().release().unwrap();
        }
    }

    thread_local!(static GUARD: Releases = const { Releases(Cell::new(None)) });
    let request = client(&Store::redis()).lock(key(&unique_key("thread-local")));
    let first = request.clone();

    thread::spawn(|| GUARD.with(|guard| guard.0.set(first.try_acquire().unwrap()))).join().unwrap();

    assert!(request.try_acquire().unwrap().is_some());
}

#[test]
fn a_call_sends_two_commands_and_a_nested_one_none() {
    let server = RedisServer::start();
    let log = CommandLog::start(&server);
    let locks = patient(server.url()).build().unwrap().blocking();
    let work = move || {
        locks.lock(key("stock")).run(|_| locks.lock(key("stock")).run(|_| ()).unwrap()).unwrap();
        locks
    };
    // The first call connects.
    let locks = thread::spawn(work.clone()).join().unwrap();

    let before = log.mark();
    thread::spawn(move || (work(), locks)).join().unwrap();
    let commands = log.since(before);

    // Only those with the key: a connection may still be opening, and has commands of its own.
    let sent: Vec<_> = commands.iter().filter(|command| command.contains("stock")).collect();
    assert_eq!(sent.len(), 2, "{commands:?}");
}

#[test]
fn try_lock_returns_an_outage_as_an_error_and_not_as_a_busy_lock() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap().blocking();
    store.go_down();

    assert_eq!(locks.lock(key("stock")).try_acquire().unwrap_err().kind(), LockErrorKind::Backend);
}

#[test]
fn blocking_extend_lengthens_the_lease() {
    let guard = client(&Store::redis()).lock(key(&unique_key("blocking"))).acquire().unwrap();

    guard.blocking_extend(Duration::from_hours(1)).unwrap();

    assert!(guard.remaining() > Duration::from_mins(50));
}
