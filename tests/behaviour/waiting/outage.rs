//! What counts as an outage, as a call with `run_unlocked` shows it.

use std::pin::pin;
use std::time::Duration;

use distlock::settings::LockClientBuilder;
use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use futures_util::future::join_all;
use testkit::{Proxy, RedisServer, StoreServer, eventually, patient, scripts, unique_key};

use crate::common::{ANSWERED, LONG, LockText, SOON, literal, ms, poll_once, queued_at};

macro_rules! on_servers {
    ($test:ident: $($store:ident)*) => {
        mod $test {$(
            testkit::on_store! { $store:
                #[tokio::test]
                async fn $store() {
                    super::$test(super::Scene::new(stringify!($store)).await).await;
                }
            }
        )*}
    };
}
pub(super) use on_servers;

on_servers!(blocked_runtime_is_no_outage: redis quorum postgres mysql etcd zookeeper);
on_servers!(release_by_the_driver_closes_no_connection_of_a_blocked_runtime: redis postgres mysql etcd);
on_servers!(distance_is_no_outage: redis quorum postgres mysql etcd zookeeper);
on_servers!(connections_that_ended_while_idle_are_no_outage: redis postgres mysql);
on_servers!(short_waits_learn_of_a_silent_outage_and_of_its_end: redis quorum postgres mysql etcd zookeeper);
on_servers!(short_waits_learn_that_connecting_times_out: redis quorum postgres mysql etcd zookeeper);
on_servers!(refused_connection_is_no_outage_while_another_answers: redis postgres mysql);

/// Returns whether the body ran without its lock.
#[distributed_lock(key = literal(key), client = client, wait = wait, guard = held, on_unavailable = "run_unlocked")]
pub(crate) async fn runs_unlocked(
    client: &LockClient,
    key: &str,
    wait: Duration,
) -> Result<bool, LockError> {
    Ok(held.is_none())
}

/// A store with a proxy in front of each of its servers.
pub(super) struct Scene {
    pub(super) store: &'static str,
    /// A client that bypasses the proxies.
    pub(super) direct: LockClient,
    pub(super) proxies: Vec<Proxy>,
    pub(super) server: StoreServer,
}

impl Scene {
    pub(super) async fn new(store: &'static str) -> Self {
        let server = StoreServer::start(store).unwrap();
        let direct = patient(server.url_by(&server.addresses())).wait(LONG).build().unwrap();
        direct.migrate().await.unwrap();
        let proxies = server.addresses().into_iter().map(Proxy::blind).collect();
        Self { store, direct, proxies, server }
    }

    fn builder(&self, timeout: Duration) -> LockClientBuilder {
        let addresses: Vec<_> = self.proxies.iter().map(Proxy::address).collect();
        let builder = LockClient::builder().url(self.server.url_by(&addresses)).wait(LONG);
        builder.connect_timeout(timeout).response_timeout(timeout)
    }

    pub(super) async fn connected(&self, timeout: Duration) -> LockClient {
        let client = self.builder(timeout).connect().await.unwrap();
        client.on("warm").run(|_| async {}).await.unwrap();
        client
    }

    fn delay_replies(&self, delay: Duration) {
        self.proxies.iter().for_each(|proxy| proxy.delay_replies(delay));
    }
}

#[track_caller]
pub(super) fn assert_kind(outcome: Result<bool, LockError>, kind: LockErrorKind) {
    let error = outcome.unwrap_err();
    assert_eq!(error.kind(), kind, "{error}");
}

/// The runtime is blocked for longer than `wait` and than the timeouts.
async fn blocked_runtime_is_no_outage(scene: Scene) {
    let _held =
        scene.direct.lock_all(["a", "b", "c", "d", "e"].map(literal)).acquire().await.unwrap();
    let timeout = ms(8_000);
    let (client, new) = (scene.connected(timeout).await, scene.builder(timeout).build().unwrap());
    scene.delay_replies(ms(50));
    let mut calls = pin!(async {
        tokio::join!(
            runs_unlocked(&client, "a", ms(500)),
            runs_unlocked(&client, "b", ms(500)),
            runs_unlocked(&client, "c", ms(500)),
            runs_unlocked(&client, "d", Duration::ZERO),
            runs_unlocked(&new, "e", Duration::ZERO),
        )
    });
    assert!(poll_once(calls.as_mut()).await.is_pending());

    std::thread::sleep(timeout + ms(1_500));

    for outcome in <[_; 5]>::from(calls.await) {
        assert_kind(outcome, LockErrorKind::Timeout);
    }
}

/// The driver repeats the release of a cancelled call on the callers' connection, whose replies
/// nobody reads.
async fn release_by_the_driver_closes_no_connection_of_a_blocked_runtime(scene: Scene) {
    let timeout = ms(4_000);
    let client = scene.connected(timeout).await;
    let connections = scene.proxies[0].connections();
    scene.delay_replies(ms(50));
    assert!(poll_once(pin!(client.on("cancelled").acquire())).await.is_pending());

    std::thread::sleep(timeout + ms(2_000));

    client.on("next").run(|_| async {}).await.unwrap();
    assert_eq!(scene.proxies[0].connections(), connections, "a connection was replaced");
}

async fn distance_is_no_outage(scene: Scene) {
    let _held = scene.direct.on("held").acquire().await.unwrap();
    scene.delay_replies(ms(150));
    let client = scene.builder(LONG).build().unwrap();

    assert_kind(runs_unlocked(&client, "held", ms(400)).await, LockErrorKind::Timeout);
    for _ in 0..10 {
        match runs_unlocked(&client, &unique_key("free"), ms(400)).await {
            Ok(false) => {}
            outcome => assert_kind(outcome, LockErrorKind::Timeout),
        }
    }
}

/// Connecting again takes longer than the call waits.
async fn connections_that_ended_while_idle_are_no_outage(scene: Scene) {
    let _held = scene.direct.on("held").lease(LONG).acquire().await.unwrap();
    let client = scene.connected(LONG).await;
    scene.proxies[0].cut();
    scene.delay_replies(ms(300));
    tokio::time::sleep(SOON).await;

    assert_kind(runs_unlocked(&client, "held", ms(500)).await, LockErrorKind::Timeout);

    scene.proxies[0].refuse();
    scene.proxies[0].cut();
    becomes_an_outage(&client).await;
}

/// Paced, since each call leaves a release to be retried. On a busy machine, hundreds of those would
/// keep the store from answering in time.
async fn short_call(client: &LockClient) -> Result<bool, LockError> {
    tokio::time::sleep(ms(1_000)).await;
    runs_unlocked(client, &unique_key("short"), ms(20)).await
}

async fn becomes_an_outage(client: &LockClient) {
    eventually("it is an outage", LONG, async || matches!(short_call(client).await, Ok(true)))
        .await;
}

/// No call waits long enough for a timeout, or for a reply.
async fn short_waits_learn_of_a_silent_outage_and_of_its_end(scene: Scene) {
    let client = scene.connected(SOON).await;

    scene.proxies.iter().for_each(Proxy::stall);
    becomes_an_outage(&client).await;

    scene.proxies.iter().for_each(Proxy::heal);
    scene.delay_replies(ms(50));
    eventually("the outage is over", LONG, async || {
        let outcome = short_call(&client).await;
        outcome.is_err_and(|error| error.kind() == LockErrorKind::Timeout)
    })
    .await;
}

async fn short_waits_learn_that_connecting_times_out(scene: Scene) {
    scene.proxies.iter().for_each(Proxy::blackhole);
    let client = scene.builder(SOON).build().unwrap();

    assert_kind(runs_unlocked(&client, "first", ms(300)).await, LockErrorKind::Timeout);
    becomes_an_outage(&client).await;
}

/// The server takes no more connections, as at `maxclients`.
async fn refused_connection_is_no_outage_while_another_answers(scene: Scene) {
    let _held = scene.direct.on("held").acquire().await.unwrap();
    let client = scene.builder(LONG).build().unwrap();
    client.holder(literal("held")).await.unwrap();
    scene.proxies.iter().for_each(Proxy::refuse);

    // A waiter needs the driver's connection, and another runtime needs one of its own.
    assert_kind(runs_unlocked(&client, "held", ANSWERED).await, LockErrorKind::Timeout);
    let elsewhere = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(runs_unlocked(&client, "held", Duration::ZERO))
    });
    assert_kind(elsewhere.await.unwrap(), LockErrorKind::Backend);
}

async fn mistake_runs_no_body(url: String) {
    let client = patient(url).build().unwrap();

    let error = runs_unlocked(&client, "stock", LONG).await.unwrap_err();

    assert_eq!((error.kind(), error.is_retryable()), (LockErrorKind::Backend, false), "{error}");
}

#[tokio::test]
async fn missing_permission_or_wrong_password_runs_no_locked_function() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "app", "on", ">secret", "+@all", "&*", "~distlock:*"]);
    for password in ["secret", "wrong"] {
        mistake_runs_no_body(format!("redis://app:{password}@{}/", server.address())).await;
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn locked_function_does_not_run_without_the_tables_in_postgres() {
    let server = StoreServer::start("postgres").unwrap();
    mistake_runs_no_body(server.url_by(&server.addresses())).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
async fn locked_function_does_not_run_without_the_tables_in_mysql() {
    let server = StoreServer::start("mysql").unwrap();
    mistake_runs_no_body(server.url_by(&server.addresses())).await;
}

/// A full server still answers the releases that follow the failed requests.
#[tokio::test]
async fn server_that_says_that_it_cannot_grant_locks_is_unavailable() {
    let server = RedisServer::start();
    let client = patient(server.url()).wait(LONG).connect().await.unwrap();
    server.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);

    for wait in [Duration::ZERO, SOON] {
        assert!(runs_unlocked(&client, "full", wait).await.unwrap());
    }
}

#[tokio::test]
async fn no_function_runs_unlocked_beside_a_holder_that_the_call_knows_of() {
    let server = RedisServer::start();
    let [client, other] = [(); 2].map(|()| patient(server.url()).wait(LONG).build().unwrap());
    let here = client.on("here").lease(LONG).acquire().await.unwrap();
    let there = other.on("there").lease(LONG).acquire().await.unwrap();
    let outage = async {
        queued_at(&server, "there", 1).await;
        server.kill();
    };

    let call = |key| runs_unlocked(&client, key, ms(8_000));
    let (of_here, of_there, ()) = tokio::join!(call("here"), call("there"), outage);

    for (error, holder) in [(of_here.unwrap_err(), here), (of_there.unwrap_err(), there)] {
        assert_eq!((error.kind(), error.owner()), (LockErrorKind::Backend, Some(holder.owner())));
    }
}

#[tokio::test]
async fn no_function_runs_unlocked_beside_another_client_whose_lease_the_call_does_not_know() {
    let server = RedisServer::start();
    let held = patient(server.url()).build().unwrap().on("k").acquire().await.unwrap();
    let proxy = Proxy::start(server.address());
    let client = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    let contend = proxy.hold_next_request(&scripts::call_of(scripts::CONTEND));
    let outage = async {
        contend.reached().await;
        proxy.refuse();
        proxy.cut();
    };

    let (outcome, ()) = tokio::join!(runs_unlocked(&client, "k", ms(4_000)), outage);

    let error = outcome.unwrap_err();
    assert_eq!((error.kind(), error.owner()), (LockErrorKind::Backend, Some(held.owner())));
}

#[tokio::test(start_paused = true)]
async fn function_runs_unlocked_once_the_lease_of_the_known_holder_may_have_ended() {
    let store = distlock::testing::MemoryStore::new();
    let [client, other] =
        [(); 2].map(|()| LockClient::builder().memory_store(store.clone()).build().unwrap());
    let _held = other.on("held").lease(SOON).acquire().await.unwrap();
    let outage = async {
        tokio::time::sleep(ms(100)).await;
        store.go_down();
    };

    let (outcome, ()) = tokio::join!(runs_unlocked(&client, "held", LONG), outage);

    assert!(outcome.unwrap());
}

#[tokio::test(start_paused = true)]
async fn no_function_runs_unlocked_beside_the_holder_of_another_of_its_keys() {
    #[distributed_lock(keys = ["a", "b", "c"], client = client, wait = "10s", on_unavailable = "run_unlocked")]
    async fn cart(client: &LockClient) -> Result<(), LockError> {
        Ok(())
    }
    let store = distlock::testing::MemoryStore::new();
    let client = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let local = client.on("c").lease(LONG).acquire().await.unwrap();
    store.go_down();
    assert_eq!(cart(&client).await.unwrap_err().owner(), Some(local.owner()));
    store.come_up();
    local.release().await.unwrap();

    store.insert_foreign("b", "brief", Some(ms(1_000)));
    store.insert_foreign("c", "lasting", Some(LONG));
    let outage = async {
        tokio::time::sleep(ms(100)).await;
        store.go_down();
    };

    let (outcome, ()) = tokio::join!(cart(&client), outage);

    assert_eq!(outcome.unwrap_err().kind(), LockErrorKind::Backend);
}

#[tokio::test(start_paused = true)]
async fn no_function_runs_unlocked_beside_a_local_holder_that_began_during_its_wait() {
    let store = distlock::testing::MemoryStore::new();
    let client = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let first = client.on("k").acquire().await.unwrap();
    let second = async {
        let (second, ()) = tokio::join!(client.on("k").acquire(), async {
            tokio::time::sleep(ms(10)).await;
            drop(first);
        });
        store.go_down();
        client.on("other").try_acquire().await.unwrap_err();
        second.unwrap()
    };

    let (_second, outcome) = tokio::join!(second, runs_unlocked(&client, "k", ms(1_000)));

    assert_kind(outcome, LockErrorKind::Backend);
}

#[tokio::test]
async fn cut_connection_is_no_outage_while_another_answers() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    proxy.refuse();
    proxy.cut_at_next_request(testkit::acquire_command());

    assert_kind(runs_unlocked(&client, "k", Duration::ZERO).await, LockErrorKind::Backend);
}

#[tokio::test]
async fn cut_connection_of_the_driver_is_no_outage_while_that_of_the_caller_answers() {
    let server = RedisServer::start();
    let _held = patient(server.url()).build().unwrap().on("k").acquire().await.unwrap();
    let proxy = Proxy::start(server.address());
    let client = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    proxy.refuse();
    proxy.cut_at_next_request(&scripts::call_of(scripts::CONTEND));

    assert_kind(runs_unlocked(&client, "k", ms(1_000)).await, LockErrorKind::Timeout);
}

#[tokio::test]
async fn try_lock_retries_an_outage_behind_a_caller_that_has_yet_to_fail() {
    let scene = Scene::new("redis").await;
    let client = scene.builder(LONG).wait(Duration::ZERO).build().unwrap();
    scene.proxies[0].refuse();
    assert!(runs_unlocked(&client, "a", Duration::ZERO).await.unwrap());
    let mut first = Box::pin(client.on("a").acquire());
    assert!(poll_once(first.as_mut()).await.is_pending());

    let mut second = pin!(client.on("a").retry_errors(LONG).acquire());
    assert!(poll_once(second.as_mut()).await.is_pending());

    drop(first);
    scene.proxies[0].heal();
    second.await.unwrap().release().await.unwrap();
}

#[tokio::test]
async fn call_behind_a_waiter_whose_connection_was_cut_gets_a_timeout() {
    let server = RedisServer::start();
    let _held = patient(server.url()).build().unwrap().on("k").acquire().await.unwrap();
    let proxy = Proxy::start(server.address());
    let client = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    proxy.cut_at_next_request(&scripts::call_of(scripts::CONTEND));
    let retry = proxy.hold_next_request(&scripts::call_of(scripts::CONTEND));
    let _waiter = tokio::spawn(client.on("k").acquire());
    retry.reached().await;

    for wait in [Duration::ZERO, ms(50)] {
        assert_kind(runs_unlocked(&client, "k", wait).await, LockErrorKind::Timeout);
    }
}

/// A call that finds the queue full has not asked the store, which may be back and have a holder.
#[tokio::test]
async fn full_queue_refuses_a_call_with_run_unlocked_during_an_outage() {
    let scene = Scene::new("redis").await;
    let client = scene.builder(LONG).max_waiters(2).build().unwrap();
    scene.proxies[0].refuse();
    assert!(runs_unlocked(&client, "k", Duration::ZERO).await.unwrap());

    let outcomes = join_all((0..10).map(|_| runs_unlocked(&client, "k", ANSWERED))).await;

    let (ran, refused): (Vec<_>, Vec<_>) =
        outcomes.into_iter().partition(|outcome| matches!(outcome, Ok(true)));
    // One caller asks the store, and two wait behind it.
    assert_eq!(ran.len(), 3, "{refused:?}");
    for outcome in refused {
        assert_kind(outcome, LockErrorKind::QueueFull);
    }
}
