//! Renewals are lost, late or refused; a hold outlasts that, or is lost before its key expires.

use std::cell::Cell;
use std::time::Duration;

use distlock::{LockClient, LockErrorKind};
use testkit::{eventually, scripts, woken_within};
use tokio::runtime::Builder;
use tokio::time::Instant;

use super::{RESPONSE, Scene, assert_late_grant};
use crate::common::{Inside, LONG, LockText, PAST_ONE_LEASE, RENEWED, SLACK, SOON, ms, renews};

/// Runs a body for `last` under `lease` while a rival keeps trying for the lock. Returns whether
/// the body completed without a loss.
async fn survives(scene: &Scene, client: &LockClient, lease: Duration, last: Duration) -> bool {
    let (inside, key) = (Inside::default(), scene.key.clone());
    let rival = scene.direct();
    let rivals = tokio::spawn({
        let inside = inside.clone();
        async move {
            loop {
                if let Some(guard) = rival.on(&key).try_acquire().await.unwrap() {
                    // The store grants the lock again before this task reads the reply to its release.
                    drop(inside.enter());
                    guard.release().await.unwrap();
                }
                tokio::time::sleep(ms(10)).await;
            }
        }
    });
    let call = client.on(&scene.key).lease(lease).strict().run(|_| async {
        let _visit = inside.enter();
        tokio::time::sleep(last).await;
    });
    let outcome = call.await;
    assert!(!rivals.is_finished(), "a call that bypasses the proxy has failed");
    rivals.abort();
    let survived = outcome.is_ok();
    match outcome {
        Ok(()) => assert_eq!(inside.most(), 1, "two bodies at once"),
        // A lost body is not polled any more, but dropped only when its task has its turn.
        Err(error) => println!("{error}"),
    }
    survived
}

/// One renewal is answered late, the next one never.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_and_lost_renewals_are_tried_again_in_time() {
    let scene = Scene::new();
    let client = scene.client().await;
    scene.proxy.delay_next_reply("EVALSHA", RESPONSE + ms(200));
    scene.proxy.drop_next_reply("EVALSHA");

    assert!(survives(&scene, &client, ms(4_000), ms(5_000)).await);
}

/// The server answers renewals with errors for a moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewal_that_is_refused_for_a_moment_is_tried_again() {
    let scene = Scene::new();
    let client = scene.client().await;
    for answer in ["-LOADING Redis is loading", "-BUSY a script", "-MISCONF disk", "-TRYAGAIN"] {
        scene.proxy.answer_next("EVALSHA", answer);
    }

    assert!(survives(&scene, &client, ms(3_000), ms(4_000)).await);
}

#[tokio::test]
async fn lost_does_not_name_a_failure_from_before_a_successful_renewal() {
    let scene = Scene::new();
    let client = scene.warm(scene.patient().wait(LONG)).await;
    scene.proxy.answer_next(&scripts::call_of(scripts::RENEW), "-BUSY an earlier reason");

    let call = client.on(&scene.key).lease(RENEWED).run(async |_| {
        renews(&client, 1).await;
        // Later renewals only time out, and a timeout does not replace a recorded failure.
        scene.proxy.stall();
        std::future::pending::<()>().await;
    });

    let error = call.await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false });
    assert!(!error.to_string().contains("earlier reason"), "{error}");
}

/// Connecting takes several round trips, too long for a short lease whose renewal is already due.
/// So the driver connects as soon as such a lease begins, even if it is never renewed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_connects_for_renewals_as_soon_as_a_short_lease_begins() {
    let scene = Scene::new();
    let client = scene.patient().build().unwrap();

    let guard = client.on(&scene.key).lease(ms(2_500)).acquire().await.unwrap();
    guard.release().await.unwrap();

    // There may be more than two: a reply that is 100 ms late makes the client probe the server on
    // another connection. Only the driver's connection subscribes.
    let connected = async || {
        let subscribes = |request: &String| request.starts_with("SUBSCRIBE");
        scene.proxy.connections() >= 2 && scene.proxy.requests().iter().any(subscribes)
    };
    eventually("it has a connection for renewals beside the caller's", SOON, connected).await;
}

/// A reply that is too late for a short lease does not prove that the connection is dead. Other
/// locks are still renewed on it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_too_short_for_its_renewal_does_not_cost_the_others_their_connection() {
    let scene = Scene::new();
    let client = scene.warm(scene.patient()).await;
    // After three round trips of silence the client rightly opens another connection. With a long
    // round trip, a busy machine does not add that much.
    let trip = ms(200);
    scene.proxy.delay_replies(trip);
    let long = client.on(&scene.key).lease(RENEWED).acquire().await.unwrap();
    // Wait for one renewal, so that the driver is connected and has measured the round trip.
    eventually("it is to be renewed", SOON, async || long.remaining() < ms(2_400)).await;
    eventually("it is renewed", SOON, async || long.remaining() > ms(2_400)).await;
    let connections = scene.proxy.connections();

    // On a busy machine the first answers may come too late for so short a lease.
    let short = loop {
        match client.on("short").lease(trip * 16 / 5).wait(LONG).acquire().await {
            Ok(guard) => break guard,
            Err(error) => assert_late_grant(&error),
        }
    };
    woken_within(LONG, short.lost()).await.expect("no renewal is in time");

    assert_eq!(scene.proxy.connections(), connections);
    assert!(!long.is_lost());
}

/// The longer lease has time to wait for its answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_lease_is_renewed_while_the_answer_for_a_long_one_is_outstanding() {
    let scene = Scene::new();
    let client = scene.warm(scene.builder().response_timeout(ms(10_000))).await;
    let answer = scene.proxy.hold_next_reply(&scripts::call_of(scripts::RENEW));
    let _long = client.on("long").lease(ms(9_000)).acquire().await.unwrap();
    answer.reached().await;

    let short = client.on(&scene.key).lease(RENEWED).acquire().await.unwrap();
    tokio::time::sleep(PAST_ONE_LEASE).await;

    assert!(!short.is_lost());
}

/// All connections end, and for a moment no new one can be made.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_a_reconnect() {
    let scene = Scene::new();
    let client = scene.client().await;
    let fault = async {
        for _ in 0..3 {
            tokio::time::sleep(ms(850)).await;
            scene.proxy.refuse();
            scene.proxy.reset();
            tokio::time::sleep(ms(300)).await;
            scene.proxy.heal();
        }
    };

    let (survived, ()) = tokio::join!(survives(&scene, &client, ms(3_000), ms(4_000)), fault);

    assert!(survived);
}

/// Like the previous test, but reconnecting takes several slow round trips.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_a_reconnect_over_a_slow_network() {
    let scene = Scene::new();
    let client = scene.builder().response_timeout(ms(1_000)).connect_timeout(ms(1_000));
    let client = client.build().unwrap();
    client.on("warm").acquire().await.unwrap().release().await.unwrap();
    scene.proxy.delay_replies(ms(90));
    let fault = async {
        renews(&client, 1).await;
        scene.proxy.cut();
    };

    let (survived, ()) = tokio::join!(survives(&scene, &client, ms(3_000), ms(4_500)), fault);

    assert!(survived);
}

/// A renewal detects the dead connection early enough to be retried.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_outlasts_a_dead_connection() {
    let scene = Scene::new();
    let client = scene.warm(scene.builder().response_timeout(ms(2_000))).await;
    let fault = async {
        eventually("it holds the lock", LONG, async || !client.held().holders().is_empty()).await;
        scene.proxy.blackhole();
        scene.proxy.heal();
    };

    let (survived, ()) = tokio::join!(survives(&scene, &client, ms(4_000), ms(5_000)), fault);

    assert!(survived);
}

/// The holder is cut off for longer than its lease: its body is dropped before anybody else can have
/// the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locked_function_is_dropped_before_the_key_can_expire() {
    let scene = Scene::new();
    let client = scene.client().await;
    let (inside, lease) = (Inside::default(), ms(3_000));
    let ends = Cell::new(None);
    let call = client.on(&scene.key).lease(lease).run(|held| async {
        let held = held;
        let _visit = inside.enter();
        scene.proxy.blackhole();
        // Let any renewal in flight finish.
        tokio::time::sleep(ms(20)).await;
        ends.set(Some((Instant::now() + held.remaining(), scene.key_ends_by().await)));
        held.lost().await;
        panic!("the body was polled after the loss");
    });

    let error = call.await.unwrap_err();

    let dropped_at = Instant::now();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false }, "{error}");
    assert_eq!(inside.now(), 0);
    let (ours, of_the_store) = ends.get().expect("it had the time to look");
    assert!(ours < of_the_store, "{:?} after the key", ours - of_the_store);
    // The call is woken at the deadline. However late it then runs, the body is not polled again.
    assert!(dropped_at < ours + SLACK, "{:?} after the deadline", dropped_at - ours);
}

/// `max_hold` applies however long the renewal takes to be sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extend_that_is_slow_to_be_sent_does_not_reach_past_max_hold() {
    let scene = Scene::new();
    let client = scene.builder().connect_timeout(LONG).response_timeout(LONG);
    let client = scene.warm(client).await;
    let guard = client.on(&scene.key).lease(ms(4_000)).max_hold(ms(6_000)).acquire().await.unwrap();
    // The hold began before this.
    let last_end = Instant::now() + ms(6_000);
    scene.proxy.delay_next_reply("HELLO", ms(3_000));
    // Extend from a new runtime, which has to connect first.
    let held = (*guard).clone();
    let extended = tokio::task::spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(held.extend(ms(60_000)))
    });

    extended.await.unwrap().unwrap();

    // A TTL computed before connecting would end three seconds too late.
    let ends = scene.key_ends_by().await;
    assert!(ends <= last_end + ms(1_500), "{:?} too long", ends - last_end);
    drop(guard);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewal_that_comes_after_the_release_does_not_keep_a_key_past_its_min_hold() {
    let scene = Scene::new();
    let (client, min_hold) = (scene.warm(scene.patient()).await, ms(1_900));
    let guard = client.on(&scene.key).lease(LONG).min_hold(min_hold).acquire().await.unwrap();
    guard.extend(LONG).await.unwrap();
    let is_renewal = |it: &String| it.starts_with(&scripts::call_of(scripts::RENEW));
    let renewal = scene.proxy.requests().into_iter().rfind(is_renewal).unwrap();
    guard.release().await.unwrap();

    scene.server.run::<redis::Value>(&renewal.split(' ').collect::<Vec<_>>());

    let left: i64 = scene.server.run(&["PTTL", &scene.key]);
    assert!(left <= min_hold.as_millis() as i64, "{left} ms");
}

/// `PEXPIRE` stands for a failover to a replica that has missed the extensions.
#[tokio::test]
async fn confirmed_renewal_covers_all_the_time_that_the_holder_believes_in() {
    let scene = Scene::new();
    let guard = scene.direct().on(&scene.key).wait(LONG).acquire().await.unwrap();
    let fail_over = || scene.server.run::<()>(&["PEXPIRE", &scene.key, "30000"]);
    let is_covered = || ms(scene.server.run(&["PTTL", &scene.key])) >= guard.remaining();
    guard.extend(10 * LONG).await.unwrap();

    fail_over();
    guard.extend(ms(3_000)).await.unwrap();
    assert!(is_covered(), "by a shorter extension");

    fail_over();
    eventually("a renewal covers it", LONG / 3, async || is_covered()).await;
}
