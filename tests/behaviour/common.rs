//! Small helpers of the behaviour tests.
//!
//! With paused time, durations are exact and tests assert the promised figures. On a real server
//! tests must also pass on a busy machine, so they rely on the order of events, or on outcomes that
//! lie seconds apart, such as a wake-up and its fallback timer. Speed is left to the benchmarks.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::thread;
use std::time::{Duration, SystemTime};

use distlock::jobs::Job;
use distlock::settings::LockClientBuilder;
use distlock::{HeldLock, LockClient, LockError, LockKey, LockRequest};
use redis::AsyncCommands;
use testkit::{RedisServer, Store, eventually, unique_key};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub(crate) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The timeout for a condition that is late only if something is broken. It is half the default
/// lease, so a lock that is free by then was released, not expired.
pub(crate) const SOON: Duration = ms(5_000);

/// The delay that a busy machine may add. A broken feature must add much more to be detected.
pub(crate) const SLACK: Duration = ms(3_000);

/// A lease, wait or timeout that outlasts any test.
pub(crate) const LONG: Duration = ms(60_000);

/// A lease that is renewed in time even on a busy machine: two seconds are left when the renewal is
/// due.
pub(crate) const RENEWED: Duration = ms(3_000);

/// Longer than [`RENEWED`], so a lock that is still held afterwards was renewed.
pub(crate) const PAST_ONE_LEASE: Duration = ms(3_500);

/// A wait within which a store answers a [`connected`] client, however busy the machine is.
pub(crate) const ANSWERED: Duration = ms(2_000);

/// Ample for a waiter of an [`unpolled`] client to get the lock by what the test is about, such as a
/// wake-up. By a poll it would take half a minute.
pub(crate) const WOKEN: Duration = ms(8_000);

/// How long a key stays after its function was cut off, if no call of its name has returned yet.
pub(crate) const SETTLES: Duration = ms(2_000);

/// A client whose waiters have no reason to ask the store again while a test lasts: they poll
/// rarely, and the leases that they would outwait are long. Give them a [`LONG`] wait, too.
pub(crate) fn unpolled(builder: LockClientBuilder) -> LockClient {
    builder.__poll_interval(LONG).lease(LONG).build().unwrap()
}

/// Picks a time bound: the exact `paused` on a store with paused time, otherwise `real`, which only
/// needs to separate working from broken.
pub(crate) fn bound(store: &Store, paused: Duration, real: Duration) -> Duration {
    if store.has_paused_time() { paused } else { real }
}

/// The tolerance for durations on `store`: one millisecond of rounding if time is paused.
pub(crate) fn slack(store: &Store) -> Duration {
    bound(store, ms(1), SLACK)
}

/// A new client for a step that has little time. A first connection can take seconds on a busy
/// machine, so the callers' connection is open already and the driver's is under way.
pub(crate) async fn connected(store: &Store) -> LockClient {
    if store.has_paused_time() {
        return store.client();
    }
    let client = store.client();
    client.listen();
    client.holder(literal(&unique_key("connects"))).await.unwrap();
    client
}

pub(crate) trait LockText {
    /// A request for the lock with the literal key `key`.
    fn on(&self, key: &str) -> LockRequest;
}

impl LockText for LockClient {
    fn on(&self, key: &str) -> LockRequest {
        self.lock(literal(key))
    }
}

pub(crate) fn literal(key: &str) -> LockKey {
    LockKey::literal(key.to_owned())
}

/// Gives `job` one `tick`, and stops its wall clock there.
///
/// In paused time, `at(SystemTime::now())` alone will not do. A job's wall clock follows the paused one, so
/// after a second of real time that tick lies in the job's future, and `run_once` finds none due.
pub(crate) fn due_at(job: Job, tick: SystemTime) -> Job {
    job.at(tick).__clock(move || tick)
}

/// Polls a future once.
pub(crate) async fn poll_once<F: Future + ?Sized>(mut future: Pin<&mut F>) -> Poll<F::Output> {
    poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await
}

/// Spawns a call, and waits until its body has begun. The key shows in the store earlier: if a test removes it then,
/// the call may rightly take it again.
pub(crate) async fn begun<B: Future<Output = ()> + Send + 'static>(
    request: LockRequest,
    body: impl FnOnce(HeldLock) -> B + Send + 'static,
) -> JoinHandle<Result<(), LockError>> {
    let (tell, has_begun) = oneshot::channel();
    let call = tokio::spawn(request.wait(LONG).run(|held| async {
        tell.send(()).expect("the test waits");
        body(held).await;
    }));
    assert!(has_begun.await.is_ok(), "the body did not begin: {:?}", call.await);
    call
}

/// A body that never completes. It panics if polled after its lock was lost, so that the test fails
/// instead of hanging.
pub(crate) fn never_ends(held: HeldLock) -> impl Future<Output = ()> {
    let mut was_lost = false;
    poll_fn(move |_| {
        assert!(!was_lost, "the body is polled on after its lock was lost");
        // The lock may have been lost during this poll, so only the next poll is an error.
        was_lost = held.is_lost();
        Poll::Pending
    })
}

/// Waits until `count` clients are in the store's queue for `key`.
pub(crate) async fn queued(store: &Store, key: &str, count: usize) {
    match store {
        // Time moves only once everything that can happen has happened.
        Store::Memory(_) | Store::Quorum(_) => tokio::time::sleep(ms(1)).await,
        Store::Redis(server) => queued_at(server, key, count).await,
        Store::Other(store) => {
            let what = format!("{count} wait for {key}");
            eventually(&what, LONG, async || store.waiting(key).await == count).await;
        }
    }
}

/// Waits until a call is waiting for `key`, which its own client holds. Not every store sees such a
/// waiter.
pub(crate) async fn waits_for_its_own(store: &Store, client: &LockClient, key: &str) {
    calls_wait(client, key, 1).await;
    if !matches!(store, Store::Other(_)) {
        queued(store, key, 1).await;
    }
}

/// Waits until `count` calls of `client` have failed to get `key` immediately, and wait for it.
pub(crate) async fn calls_wait(client: &LockClient, key: &str, count: usize) {
    eventually(&format!("{count} calls wait for {key}"), LONG, async || {
        client.held().waiting().iter().any(|wait| wait.key() == key && wait.callers() >= count)
    })
    .await;
}

/// Waits until the store has confirmed `count` more renewals of `client`.
pub(crate) async fn renews(client: &LockClient, count: u64) {
    let renewed = || client.stats().locks.iter().map(|lock| lock.renewed).sum::<u64>();
    let before = renewed();
    eventually("it renews", LONG, async || renewed() >= before + count).await;
}

/// Waits until `count` clients are in the queue for `key` on `server`.
pub(crate) async fn queued_at(server: &RedisServer, key: &str, count: usize) {
    let queue = format!("distlock:{{{key}}}:queue");
    let mut connection = server.connection().await;
    eventually(&format!("{count} wait for {key}"), LONG, async || {
        connection.zcard::<_, usize>(&queue).await.unwrap() == count
    })
    .await;
}

/// Waits for a background release of `key`: up to the promised 200 ms if time is paused, and up to
/// half the default lease on a real server.
pub(crate) async fn freed(store: &Store, key: &str) {
    freed_within(store, key, bound(store, ms(200), SOON)).await;
}

/// Like [`freed`], for a key whose function was cut off.
pub(crate) async fn freed_after_a_moment(store: &Store, key: &str) {
    freed_within(store, key, SETTLES + bound(store, ms(200), SOON)).await;
}

/// Makes one short call, so that the keys of later calls that are cut off stay only briefly.
pub(crate) async fn make_a_short_call(client: &LockClient) {
    client.on(&unique_key("short")).wait(LONG).run(|_| async {}).await.unwrap();
}

/// Waits until nobody holds `key`, for whatever reason.
pub(crate) async fn freed_within(store: &Store, key: &str, within: Duration) {
    eventually(&format!("{key} is free"), within, async || store.owner_of(key).await.is_none())
        .await;
}

/// Counts the bodies that are inside at once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inside(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    now: AtomicUsize,
    most: AtomicUsize,
    total: AtomicUsize,
}

/// Counts one body as inside until dropped.
pub(crate) struct Visit(Inside);

impl Inside {
    pub(crate) fn enter(&self) -> Visit {
        let now = self.0.now.fetch_add(1, Ordering::SeqCst) + 1;
        self.0.most.fetch_max(now, Ordering::SeqCst);
        self.0.total.fetch_add(1, Ordering::SeqCst);
        Visit(self.clone())
    }

    /// How many are inside now.
    pub(crate) fn now(&self) -> usize {
        self.0.now.load(Ordering::SeqCst)
    }

    /// The most bodies that were inside at once.
    pub(crate) fn most(&self) -> usize {
        self.0.most.load(Ordering::SeqCst)
    }

    /// How many bodies have entered in total.
    pub(crate) fn total(&self) -> usize {
        self.0.total.load(Ordering::SeqCst)
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.0.0.now.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Reads the owner of one key synchronously, for use in `Drop`.
#[derive(Debug)]
pub(crate) struct StandsNow {
    store: Store,
    key: String,
}

impl StandsNow {
    pub(crate) fn of(store: &Store, key: &str) -> Self {
        Self { store: store.clone(), key: key.to_owned() }
    }

    pub(crate) fn owner(&self) -> Option<String> {
        let look = || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(self.store.owner_of(&self.key))
        };
        // Use a new thread: this thread may belong to a runtime, where `block_on` panics.
        thread::scope(|scope| scope.spawn(look).join().unwrap())
    }
}
