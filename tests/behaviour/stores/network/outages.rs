//! Redis cannot be reached: which error a call ends with, and when.

use std::time::Duration;

use distlock::settings::LockClientBuilder;
use distlock::{LockClient, LockErrorKind};
use futures_util::future::join_all;
use testkit::{RedisServer, eventually, unique_key};
use tokio::time::Instant;

use super::{Fault, RESPONSE, Scene};
use crate::common::{Inside, LONG, LockText, SLACK, SOON, calls_wait, literal, ms};

/// Whatever the fault is, the call returns in time, and its body does not run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_bounds_a_call_whatever_the_network_does() {
    let faults: [(&str, Fault); 4] = [
        ("refused", |scene| {
            scene.proxy.refuse();
            scene.proxy.cut();
        }),
        ("black hole", |scene| scene.proxy.blackhole()),
        ("stalled", |scene| scene.proxy.stall()),
        ("slow", |scene| scene.proxy.delay_replies(LONG)),
    ];
    let cases = faults.into_iter().flat_map(|fault| [(fault, false), (fault, true)]);
    let cases: Vec<_> = cases.map(|(fault, connected)| (Scene::new(), fault, connected)).collect();
    join_all(cases.into_iter().map(async |(scene, (fault, make), connected)| {
        let inside = Inside::default();
        let patient = scene.builder().response_timeout(LONG).connect_timeout(LONG);
        let client = async |builder: LockClientBuilder| match connected {
            true => scene.warm(builder).await,
            false => builder.build().unwrap(),
        };
        // Only `wait` can end a call of `patient`.
        let (patient, client) = (client(patient).await, client(scene.builder()).await);
        make(&scene);
        // Silence proves no outage until a timeout has passed.
        let early =
            if fault == "refused" { LockErrorKind::Backend } else { LockErrorKind::Timeout };
        let wait = ms(3_000);
        for (client, kind) in [(&patient, early), (&client, LockErrorKind::Backend)] {
            let start = Instant::now();
            let call = client.on(&scene.key).wait(wait).run(|_| async { drop(inside.enter()) });
            let error = call.await.unwrap_err();
            let took = start.elapsed();
            assert!(took <= wait + SLACK, "{fault}, {connected}: {took:?} for {wait:?}");
            assert_eq!(error.kind(), kind, "{fault}, {connected}: {error}");
            assert!(error.is_retryable() && error.waited().is_some());
        }
        let start = Instant::now();
        let error = client.on(&scene.key).try_acquire().await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{fault}: {error}");
        let latest = 3 * RESPONSE + SLACK;
        assert!(start.elapsed() < latest, "{fault}: a try took {:?}", start.elapsed());
        let start = Instant::now();
        assert!(client.holder(literal(&scene.key)).await.is_err());
        assert!(start.elapsed() < latest, "{fault}: a look took {:?}", start.elapsed());
        assert_eq!(inside.total(), 0, "{fault}");
    }))
    .await;
}

/// A peer that accepts connections and never answers.
#[tokio::test]
async fn silent_peer_at_the_start_is_an_error_in_time() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}/", silent.local_addr().unwrap());
    let start = Instant::now();

    let builder = || LockClient::builder().url(&url).connect_timeout(LONG).wait(ms(1_000));
    let connected = builder().connect().await;
    assert_eq!(connected.unwrap_err().kind(), LockErrorKind::Backend);
    let client = builder().build().unwrap();
    let error = client.on("silent").acquire().await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
    assert!(start.elapsed() < ms(2_000) + SLACK, "{:?}", start.elapsed());
}

#[tokio::test]
async fn client_whose_calls_do_not_wait_can_connect() {
    let server = RedisServer::shared();
    let client = LockClient::builder().url(server.url()).wait(Duration::ZERO).connect().await;

    client.unwrap().on(&unique_key("no-wait")).acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_is_retried_through_an_outage_shorter_than_its_wait() {
    for connected in [false, true] {
        let scene = Scene::new();
        let client =
            if connected { scene.client().await } else { scene.builder().build().unwrap() };
        scene.proxy.refuse();
        scene.proxy.cut();
        let call = tokio::spawn(client.on(&scene.key).wait(LONG).acquire());
        calls_wait(&client, &scene.key, 1).await;
        assert!(!call.is_finished());
        let start = Instant::now();

        scene.proxy.heal();

        call.await.unwrap().unwrap().release().await.unwrap();
        assert!(start.elapsed() < SOON, "{:?}", start.elapsed());
        assert_eq!(scene.owner().await, None);
    }
}

/// Nobody has the lock, so no call may report a holder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_try_locks_all_report_an_outage() {
    let scene = Scene::new();
    let client = scene.client().await;
    scene.proxy.blackhole();
    let tries = (0..6).map(|_| client.on(&scene.key).try_acquire());
    for outcome in join_all(tries).await {
        let error = outcome.map(|guard| guard.is_some()).unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    }

    let waiting = tokio::spawn(client.on(&scene.key).wait(10 * RESPONSE).acquire());
    calls_wait(&client, &scene.key, 1).await;
    let error = client.on(&scene.key).try_acquire().await.map(|guard| guard.is_some());
    assert_eq!(error.unwrap_err().kind(), LockErrorKind::Backend);
    assert_eq!(waiting.await.unwrap().unwrap_err().kind(), LockErrorKind::Backend);
}

/// The client contends for a limited number of keys at a time. Waiters for the other keys must
/// still learn of the outage.
#[tokio::test]
async fn waiters_of_very_many_keys_all_learn_of_an_outage() {
    let (scene, wait) = (Scene::new(), 10 * LONG);
    let client = scene.warm(scene.patient().connect_timeout(ms(2_000)).wait(wait)).await;
    let holder = scene.direct();
    let keys: Vec<_> = (0..1000).map(|i| format!("{}:{i}", scene.key)).collect();
    let held =
        join_all(keys.iter().map(|key| holder.on(key).lease(wait).wait(LONG).acquire())).await;
    assert!(held.iter().all(Result::is_ok));
    let calls: Vec<_> = keys.iter().map(|key| tokio::spawn(client.on(key).acquire())).collect();
    let queues = || scene.server.run::<Vec<String>>(&["KEYS", "distlock:*:queue"]).len();
    while let seen @ ..1000 = queues() {
        eventually("another call waits", LONG, async || queues() > seen).await;
    }

    scene.proxy.blackhole();
    let before = scene.proxy.connections();
    scene.proxy.cut();
    // If a failed attempt informed only the 64 keys in flight, it would take 16 attempts.
    eventually("two attempts to connect have failed", LONG, async || {
        scene.proxy.connections() > before + 2
    })
    .await;
    // End the waits now, however long all this has taken.
    tokio::time::pause();
    tokio::time::advance(wait).await;
    tokio::time::resume();

    for call in join_all(calls).await {
        let error = call.unwrap().map(|_| ()).unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Backend, "{error}");
    }
    // Otherwise its driver would repeat its releases for the whole lease, after the server has ended.
    drop(held);
    holder.shutdown(LONG).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "full"), ignore = "needs every driver: --features full")]
async fn call_that_never_got_a_connection_owes_no_release() {
    let scene = Scene::new();
    scene.proxy.refuse();
    let address = scene.proxy.address();
    let urls = ["redis://", "redis-cluster://", "postgres://app@", "mysql://app@", "etcd://"];
    join_all(urls.map(async |start| {
        let path = if start.contains('@') { "/shop" } else { "" };
        let client = LockClient::builder().url(format!("{start}{address}{path}")).build().unwrap();

        let error = client.on(&scene.key).lease(LONG).wait(ms(500)).acquire().await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Backend, "{start}: {error}");
        client.shutdown(SOON).await.unwrap_or_else(|error| panic!("{start}: {error}"));
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_does_not_wait_for_a_call_that_is_still_connecting() {
    let scene = Scene::new();
    scene.proxy.blackhole();
    let client = scene.patient().build().unwrap();
    let call = tokio::spawn(client.on(&scene.key).wait(LONG).acquire());
    eventually("it connects", SOON, async || scene.proxy.connections() > 0).await;

    client.shutdown(SOON).await.unwrap();

    assert_eq!(call.await.unwrap().unwrap_err().kind(), LockErrorKind::ShutDown);
}
