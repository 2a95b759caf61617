//! `release = "background"`: the call returns when its body is done, and the lock is still
//! released.

use std::sync::Mutex;

use distlock::settings::{LockClientBuilder, Release};
use distlock::{HeldLock, LockClient, LockErrorKind, LockRequest};
use testkit::scripts::{RELEASE, call_of};
use testkit::{Proxy, RedisServer, Store, eventually, on_every_store, unique_key};
use tokio::runtime::{Builder, Handle};
use tokio::time::Instant;

use crate::common::{Inside, LONG, LockText, SLACK, SOON, StandsNow, freed, literal, ms, queued};

fn in_background(client: &LockClient, key: &str) -> LockRequest {
    client.on(key).lease(LONG).release(Release::Background)
}

on_every_store! {
    lock_is_released_soon_after_the_call,
    next_call_of_the_process_gets_the_lock_immediately,
    next_caller_with_a_shorter_lease_has_it_for_that_long: leases,
    next_caller_gets_a_fencing_token_of_its_own,
    lock_is_released_though_the_lock_client_is_dropped_after_the_call,
    other_client_gets_it_by_the_release,
    callers_exclude_each_other,
    locals_are_dropped_before_the_release,
    several_keys_and_guards_are_released,
    lapsed_lock_is_no_error: leases unwatched,
    shutdown_waits_for_releases_under_way,
    strict_is_refused,
}

async fn lock_is_released_soon_after_the_call(store: Store) {
    let (key, client) = (unique_key("background"), store.client());

    assert_eq!(in_background(&client, &key).run(|_| async { 7 }).await.unwrap(), 7);

    freed(&store, &key).await;
}

async fn next_call_of_the_process_gets_the_lock_immediately(store: Store) {
    let (key, client) = (unique_key("background-next"), store.client());
    for round in 0..200 {
        // One try each.
        let call = in_background(&client, &key).wait(ms(0)).run(|_| async {});
        call.await.unwrap_or_else(|error| panic!("round {round}: {error}"));
        if round % 20 == 0 {
            let guard = client.on(&key).try_acquire().await.unwrap();
            guard.expect("it is free").release().await.unwrap();
        }
    }
    freed(&store, &key).await;
}

async fn next_caller_with_a_shorter_lease_has_it_for_that_long(store: Store) {
    let (key, client) = (unique_key("background-shorter"), store.client());
    for round in 0..50 {
        in_background(&client, &key).run(|_| async {}).await.unwrap();

        let guard = client.on(&key).lease(LONG / 2).try_acquire().await.unwrap();

        let guard = guard.unwrap_or_else(|| panic!("held in round {round}"));
        let stands_for = store.remaining(&key).await.unwrap();
        assert!(stands_for <= LONG / 2, "{stands_for:?} in round {round}");
        guard.release().await.unwrap();
    }
}

async fn next_caller_gets_a_fencing_token_of_its_own(store: Store) {
    let (key, client) = (unique_key("background-fenced"), store.client());
    let mut last = 0;
    for round in 0..50 {
        let call = in_background(&client, &key).fencing();
        let drawn = call.run(|held| async move { held.fencing_token().await }).await.unwrap();
        let token = drawn.unwrap().get();
        assert!(token > last, "{token} after {last} in round {round}");
        last = token;
    }
    freed(&store, &key).await;
}

async fn lock_is_released_though_the_lock_client_is_dropped_after_the_call(store: Store) {
    let (key, client) = (unique_key("background-last"), store.client());
    in_background(&client, &key).run(|_| async {}).await.unwrap();

    drop(client);

    freed(&store, &key).await;
}

async fn other_client_gets_it_by_the_release(store: Store) {
    let (key, client, other) = (unique_key("background-other"), store.client(), store.client());
    let guard = in_background(&client, &key).acquire().await.unwrap();
    let waiter = tokio::spawn(other.on(&key).wait(LONG / 2).acquire());
    queued(&store, &key, 1).await;
    let start = Instant::now();

    guard.release().await.unwrap();

    let guard = waiter.await.unwrap().unwrap();
    assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
    guard.release().await.unwrap();
}

async fn callers_exclude_each_other(store: Store) {
    let (key, inside) = (unique_key("background-many"), Inside::default());
    let clients = [store.client(), store.client()];
    let tasks: Vec<_> = (0..16)
        .map(|task| {
            let (client, key, inside) = (clients[task % 2].clone(), key.clone(), inside.clone());
            tokio::spawn(async move {
                for _ in 0..20 {
                    let call = in_background(&client, &key).wait(LONG).run(|_| async {
                        let _visit = inside.enter();
                        tokio::task::yield_now().await;
                    });
                    call.await.unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }

    assert_eq!((inside.total(), inside.most()), (320, 1));
    freed(&store, &key).await;
}

/// Records on drop whether `held` still owns the key.
struct LastLook<'a> {
    stands: &'a StandsNow,
    held: HeldLock,
    seen: &'a Mutex<Vec<bool>>,
}

impl Drop for LastLook<'_> {
    fn drop(&mut self) {
        let held = self.stands.owner().as_deref() == Some(self.held.owner());
        self.seen.lock().unwrap().push(held && !self.held.is_lost());
    }
}

async fn locals_are_dropped_before_the_release(store: Store) {
    let (key, client) = (unique_key("background-order"), store.client());
    let (stands, seen) = (StandsNow::of(&store, &key), Mutex::new(Vec::new()));
    let body = |held: HeldLock| {
        let captured = LastLook { stands: &stands, held: held.clone(), seen: &seen };
        let (stands, seen) = (&stands, &seen);
        async move {
            let _local = LastLook { stands, held, seen };
            tokio::task::yield_now().await;
            let _captured = &captured;
        }
    };

    in_background(&client, &key).run(body).await.unwrap();

    assert_eq!(*seen.lock().unwrap(), [true; 2]);
    freed(&store, &key).await;
}

async fn several_keys_and_guards_are_released(store: Store) {
    let keys = ["a", "b", "c"].map(unique_key);
    let client = store.client();
    let all = || {
        let request = client.lock_all(keys.iter().map(|key| literal(key)));
        request.lease(LONG).release(Release::Background)
    };

    all().run(|_| async {}).await.unwrap();
    for key in &keys {
        freed(&store, key).await;
    }
    let guard = all().acquire().await.unwrap();
    let held = (*guard).clone();
    guard.release().await.unwrap();

    assert!(held.is_lost());
    for key in &keys {
        freed(&store, key).await;
    }
}

async fn lapsed_lock_is_no_error(store: Store) {
    let (key, client) = (unique_key("background-lapsed"), store.client());
    let call = in_background(&client, &key).run(|_| async {
        store.remove(&key).await;
        store.put_foreign(&key, "another one's", Some(LONG)).await;
        7
    });

    assert_eq!(call.await.unwrap(), 7);

    client.shutdown(SOON).await.unwrap();
    assert_eq!(store.owner_of(&key).await.as_deref(), Some("another one's"));
}

async fn shutdown_waits_for_releases_under_way(store: Store) {
    let (key, client) = (unique_key("background-shutdown"), store.client());
    in_background(&client, &key).run(|_| async {}).await.unwrap();

    client.shutdown(SOON).await.unwrap();

    assert_eq!(store.owner_of(&key).await, None);
}

async fn strict_is_refused(store: Store) {
    let (key, client) = (unique_key("background-strict"), store.client());

    let error = in_background(&client, &key).strict().acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Config);
    assert!(error.to_string().contains("remove one of the two settings"), "{error}");
    assert!(store.builder().release(Release::Background).strict().build().is_err());
}

/// A server with a proxy in front of it, a client behind the proxy, and a key.
struct Scene {
    store: Store,
    proxy: Proxy,
    client: LockClient,
    key: String,
}

impl Scene {
    /// A client that may postpone releases briefly and send them from its own thread.
    fn postponing() -> Self {
        Self::new(|builder| builder)
    }

    /// A client whose callers send their releases themselves.
    fn at_once() -> Self {
        Self::new(|builder| builder.response_timeout(SOON).local_handoff(0, ms(0)))
    }

    fn new(settings: impl FnOnce(LockClientBuilder) -> LockClientBuilder) -> Self {
        let server = RedisServer::shared();
        let proxy = Proxy::start(server.address());
        let client = settings(LockClient::builder().url(proxy.url())).build().unwrap();
        Self { store: Store::Redis(server), proxy, client, key: unique_key("background") }
    }

    fn request(&self) -> LockRequest {
        in_background(&self.client, &self.key)
    }

    /// Opens the client's connections and lets the first release finish, so that the next release
    /// is the test's.
    async fn warm(&self) {
        self.request().run(|_| async {}).await.unwrap();
        eventually("all is quiet", SOON, async || self.releases() >= 1).await;
        freed(&self.store, &self.key).await;
    }

    fn releases(&self) -> usize {
        self.count(|request| request.starts_with(&call_of(RELEASE)))
    }

    fn count(&self, kind: fn(&str) -> bool) -> usize {
        let requests = self.proxy.requests();
        requests.iter().filter(|request| request.contains(&self.key) && kind(request)).count()
    }
}

#[tokio::test]
async fn call_returns_before_the_answer_to_its_release() {
    for scene in [Scene::postponing(), Scene::at_once()] {
        scene.warm().await;
        let gate = scene.proxy.hold_next_reply(&call_of(RELEASE));

        scene.request().run(|_| async {}).await.unwrap();

        gate.reached().await;
        freed(&scene.store, &scene.key).await;
        gate.open();
    }
}

/// A postponed release needs the driver's connection. Without it, the release is sent at once.
#[tokio::test]
async fn lock_is_released_where_the_client_gets_no_connection_of_its_own() {
    let scene = Scene::postponing();
    // Not by a lock: if the reply to its release were late, the driver would connect.
    scene.client.holder(literal(&scene.key)).await.unwrap();
    assert_eq!(scene.proxy.connections(), 1);
    scene.proxy.refuse();

    for _ in 0..5 {
        scene.request().run(|_| async {}).await.unwrap();

        freed(&scene.store, &scene.key).await;
    }
}

/// The runtime might not be polled after the call: its thread may be busy or blocked.
#[test]
fn release_is_sent_before_the_call_returns() {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let scene = Scene::postponing();
    runtime.block_on(async {
        scene.client.on(&scene.key).acquire().await.unwrap().release().await.unwrap();
    });
    // Keep the driver's thread from sending the release instead.
    scene.proxy.refuse();

    runtime.block_on(scene.request().run(|_| async {})).unwrap();

    let other_runtime = Builder::new_current_thread().enable_all().build().unwrap();
    other_runtime.block_on(freed(&scene.store, &scene.key));
}

/// Each call follows the previous release on the same connection, so it takes one round trip even
/// though all calls use one key.
#[tokio::test]
async fn call_takes_one_round_trip() {
    let scene = Scene::at_once();
    scene.warm().await;
    let trip = ms(800);
    scene.proxy.delay_replies(trip);
    let start = Instant::now();

    for _ in 0..4 {
        scene.request().wait(ms(0)).run(|_| async {}).await.unwrap();
    }

    let took = start.elapsed();
    assert!(took >= 4 * trip && took < 4 * trip + SLACK, "{took:?} for 4 calls");
}

/// Spawning a task per call would wake a second worker thread.
#[tokio::test]
async fn answer_to_a_release_needs_no_task() {
    let scene = Scene::at_once();
    scene.warm().await;
    let tasks = || Handle::current().metrics().num_alive_tasks();
    // The reader task, and the timeout task that lives on for a while after a request.
    let of_the_connection = 2;
    eventually("no other is left", SOON, async || tasks() <= of_the_connection).await;

    for round in 0..20 {
        scene.request().run(|_| async {}).await.unwrap();
        assert!(tasks() <= of_the_connection, "{} in round {round}", tasks());
    }
    freed(&scene.store, &scene.key).await;
}

/// After `NOSCRIPT` the release needs a second request.
#[tokio::test]
async fn release_whose_script_the_server_forgot_goes_on() {
    for scene in [Scene::postponing(), Scene::at_once()] {
        scene.warm().await;
        scene.proxy.answer_next(&call_of(RELEASE), "-NOSCRIPT No matching script");

        scene.request().run(|_| async {}).await.unwrap();

        freed(&scene.store, &scene.key).await;
        eventually("it was sent in full", SOON, async || {
            scene.count(|request| request.starts_with("EVAL ")) > 0
        })
        .await;
        scene.client.shutdown(SOON).await.unwrap();
    }
}

/// Covers each way to lose a release's reply, both on the driver's connection and on the caller's,
/// where the driver need not wait for the timeout.
#[tokio::test]
async fn unanswered_release_is_repeated() {
    type Fault = fn(&Proxy);
    let faults: [(&str, Fault); 3] = [
        ("reply lost", |proxy| proxy.drop_next_reply(&call_of(RELEASE))),
        ("reply cut", |proxy| proxy.cut_at_next_reply(&call_of(RELEASE))),
        ("request cut", |proxy| proxy.cut_at_next_request(&call_of(RELEASE))),
    ];
    for (fault, make) in faults {
        for scene in [Scene::postponing(), Scene::at_once()] {
            scene.warm().await;
            let before = scene.releases();
            make(&scene.proxy);

            scene.request().run(|_| async {}).await.unwrap();

            freed(&scene.store, &scene.key).await;
            eventually(fault, SOON, async || scene.releases() >= before + 2).await;
            // No release is pending any more.
            scene.client.shutdown(SOON).await.unwrap();
        }
    }
}

/// A firewall forgets the connections while the body runs, and silently drops all their traffic.
#[tokio::test]
async fn lock_is_released_though_its_connections_fell_silent() {
    let scene = Scene::postponing();
    scene.warm().await;
    let call = scene.request().run(|_| async {
        scene.proxy.blackhole();
        scene.proxy.heal();
    });

    call.await.unwrap();

    // The release frees the key, long before its lease would end.
    freed(&scene.store, &scene.key).await;
}

/// A try on another connection overtakes the release, and finds a lock that is about to be freed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_that_overtakes_the_release_waits_for_it() {
    let scene = Scene::at_once();
    scene.warm().await;
    let gate = scene.proxy.hold_next_request(&call_of(RELEASE));
    scene.request().run(|_| async {}).await.unwrap();
    gate.reached().await;
    let (client, key) = (scene.client.clone(), scene.key.clone());

    let other_runtime = tokio::task::spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let guard = client.on(&key).try_acquire().await.unwrap();
            guard.expect("nobody else wants it").release().await.unwrap();
        });
    });

    other_runtime.await.unwrap();
    gate.open();
}
