//! Checks what `shutdown` promises while the callers' connection works through a backlog.
//!
//! - A function that is running keeps its lock until the deadline.
//! - The lock of a guard that was dropped behind the backlog is free when `shutdown` returns, if only a
//!   few locks have so long a lease.
//! - A call in the backlog is served, or gets `ShutDown`.
//! - After `Ok`, the process may exit at any moment, so none of its keys may be locked from then on.
//!   The key of a function that the shutdown has cancelled may stay for two seconds.

use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use distlock::__simulator::set_world;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey};
use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use tokio::task::{JoinSet, spawn_local};

use super::network::{Clock, Network, Surroundings, in_paused_time, pick};
use super::servers::{connect, on_links};

/// Plays the backlog of `seed`.
///
/// # Errors
///
/// Describes the backlog, and the promise that was broken.
pub fn check_shutdown(seed: u64) -> Result<(), String> {
    let backlog = Backlog::draw(&mut Rng::with_seed(seed));
    let outcome = in_paused_time(async |clock| {
        set_world(Some(Rc::new(Surroundings::new(backlog.network, clock))));
        backlog.play(clock).await
    });
    set_world(None);
    outcome.map_err(|failure| format!("shutdown with seed {seed}: {failure}\n{backlog:?}"))
}

/// Cancels calls behind a backlog of about three seconds, on one Redis or a quorum of several `servers`,
/// and shuts down. Returns the most keys that a majority of the servers has at any moment afterwards.
///
/// # Errors
///
/// The error of `shutdown`.
pub fn keys_locked_after_shutdown(servers: usize) -> Result<usize, LockError> {
    on_links(servers, async |links, clock| {
        let client = connect(links).await;
        links.iter().for_each(|link| link.kilobits.set(400));
        let keys = Vec::from_iter((0..20).map(|number| format!("order:{number}")));
        let (mut backlog, mut calls) = (JoinSet::new(), JoinSet::new());
        for _ in 0..1_000 {
            let client = client.clone();
            backlog.spawn_local(async move { client.holder(LockKey::literal("other")).await });
        }
        clock.until(clock.now_ms() + 1).await;
        for key in &keys {
            calls.spawn_local(client.lock(LockKey::literal(key.clone())).lease(HOUR).acquire());
        }
        clock.until(clock.now_ms() + 1).await;
        calls.shutdown().await;

        client.shutdown(CALL_LEASE).await?;

        let copies = |key: &str| links.iter().filter(|link| link.has_key(key)).count();
        let mut most = 0;
        for _ in 0..1_000 {
            most = most.max(keys.iter().filter(|key| copies(key) > servers / 2).count());
            clock.until(clock.now_ms() + 10).await;
        }
        Ok(most)
    })
}

#[derive(Clone, Copy, Debug)]
struct Backlog {
    network: Network,
    /// How many requests that need no release begin the backlog.
    inspections: u64,
    /// How many calls have sent their acquires behind those. Their leases are short.
    calls: u64,
    /// Whether the calls are cancelled before the shutdown. Otherwise each releases the lock that it gets.
    cancels_calls: bool,
    /// How many guards are dropped behind those acquires.
    guards: u64,
    /// Whether a function runs until the deadline. Without one, `shutdown` may end earlier.
    has_function: bool,
    deadline_ms: u64,
}

impl Backlog {
    fn draw(rng: &mut Rng) -> Self {
        let mut network = Network::draw_shared(rng, 0..0);
        // Like Redis. With a limit on the acquires in flight, the backlog would be short.
        network.limit = None;
        Self {
            network,
            inspections: pick(rng, &[0, 200]),
            calls: pick(rng, &[10, 100, 300]),
            cancels_calls: rng.bool(),
            guards: pick(rng, &[1, FEW_GUARDS, 200]),
            has_function: rng.bool(),
            deadline_ms: pick(rng, &[0, 500, 2_000, 8_000]),
        }
    }

    async fn play(self, clock: Clock) -> Result<(), String> {
        let store = MemoryStore::new();
        let builder = LockClient::builder().memory_store(store.clone()).lease(HOUR).wait(HOUR);
        let client = builder.connect().await.expect("the store is up");
        let lock = |number: u64| client.lock(LockKey::literal(number.to_string()));
        let first_locked = |keys: u64| (0..keys).find(|key| store.get(&key.to_string()).is_some());

        let guards = try_join_all((0..self.guards).map(|number| lock(number).acquire())).await;
        let guards = guards.expect("the keys are free");
        let keys = self.guards + self.calls + 1;
        let function = lock(keys - 1).lease(SHORT_LEASE).run(async |_| pending::<()>().await);
        let function = self.has_function.then(|| spawn_local(function));
        clock.until(clock.now_ms() + 100).await;
        let mut calls = JoinSet::new();
        for _ in 0..self.inspections {
            let client = client.clone();
            calls.spawn_local(async move { client.inspect(LockKey::literal("other")).await.err() });
        }
        for number in self.guards..keys - 1 {
            calls.spawn_local(lock(number).lease(CALL_LEASE).acquire().map(Result::err));
        }
        clock.until(clock.now_ms() + 10).await;
        drop(guards);
        if self.cancels_calls {
            calls.shutdown().await;
        }

        let outcome = client.shutdown(Duration::from_millis(self.deadline_ms)).await;

        if let Some(key) = first_locked(self.guards).filter(|_| self.guards <= FEW_GUARDS) {
            return Err(format!("the guard's key {key} is still locked after {outcome:?}"));
        }
        if let Some(function) = function {
            let error = function.await.expect("it does not panic").expect_err("it never ends");
            if error.kind() != LockErrorKind::ShutDown {
                return Err(format!("the function has ended before the deadline: {error}"));
            }
        }
        while let Some(call) = calls.try_join_next() {
            let error = call.expect("it does not panic");
            if let Some(error) = error.filter(|error| error.kind() != LockErrorKind::ShutDown) {
                return Err(format!("a call in the backlog has failed: {error}"));
            }
        }
        let end_ms = clock.now_ms() + (self.inspections + 2 * keys) * self.network.commit_ms;
        let settled_at_ms = clock.now_ms() + SETTLES_MS;
        while outcome.is_ok() && clock.now_ms() < end_ms.max(settled_at_ms + SETTLES_MS) {
            let may_settle = self.has_function && clock.now_ms() <= settled_at_ms;
            if let Some(key) = first_locked(keys - u64::from(may_settle)) {
                return Err(format!("the key {key} is locked after `Ok`"));
            }
            clock.until(clock.now_ms() + 5 * self.network.commit_ms).await;
        }
        Ok(())
    }
}

/// The store can release this many locks in the second that `shutdown` allows after its deadline.
const FEW_GUARDS: u64 = 10;

const SHORT_LEASE: Duration = Duration::from_secs(2);

const SETTLES_MS: u64 = 2_000;

const CALL_LEASE: Duration = Duration::from_mins(1);

const HOUR: Duration = Duration::from_hours(1);
