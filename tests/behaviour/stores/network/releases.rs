//! The release is lost, late, or gets no answer.

use testkit::scripts::{CONTEND, REPLACE, call_of};
use testkit::{eventually, unique_key, woken_within};
use tokio::time::{Instant, sleep};

use super::{Fault, RESPONSE, Scene};
use crate::common::{LONG, LockText, SLACK, SOON, ms, queued_at, unpolled};

/// A failed release neither replaces the body's value nor reports the lock as lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_that_gets_no_answer_keeps_the_value_and_goes_on() {
    let faults: [(&str, Fault); 4] = [
        ("dropped", |scene| scene.proxy.drop_next_reply("EVALSHA")),
        ("cut", |scene| scene.proxy.cut_at_next_reply("EVALSHA")),
        ("cut before", |scene| scene.proxy.cut_at_next_request("EVALSHA")),
        ("answered BUSY", |scene| scene.proxy.answer_next("EVALSHA", "-BUSY script")),
    ];
    for (fault, make) in faults {
        let scene = Scene::new();
        let client = scene.client().await;
        let call = client.on(&scene.key).lease(LONG).strict().run(|_| async {
            make(&scene);
            42
        });
        let start = Instant::now();

        assert_eq!(call.await.unwrap(), 42, "{fault}");

        // The call does not wait until the release is certain, which could take a lease.
        assert!(start.elapsed() < RESPONSE + SLACK, "{fault}: {:?}", start.elapsed());
        scene.freed().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_is_repeated_for_as_long_as_an_unanswered_extend_may_keep_the_lock() {
    let scene = Scene::new();
    let (client, lease) = (scene.client().await, ms(3_000));
    let guard = client.on(&scene.key).lease(lease).acquire().await.unwrap();
    scene.proxy.delay_replies(LONG);
    guard.extend(10 * LONG).await.unwrap_err();
    let is_extended = async || scene.key_ends_by().await > Instant::now() + LONG;
    eventually("the store has executed it", SOON, is_extended).await;
    scene.proxy.refuse();
    scene.proxy.cut();

    drop(guard);
    sleep(lease + ms(1_000)).await;
    scene.proxy.heal();

    scene.freed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_is_repeated_for_the_longer_lease_of_a_waiter_that_inherited_the_lock() {
    let (scene, lease) = (Scene::new(), ms(3_000));
    let client = scene.warm(scene.patient().local_handoff(10, LONG)).await;
    let guard = client.on(&scene.key).lease(lease).acquire().await.unwrap();
    let heir = tokio::spawn(client.on(&scene.key).lease(10 * LONG).wait(2 * SOON).acquire());
    eventually("it waits", SOON, async || !client.held().waiting().is_empty()).await;
    scene.proxy.delay_replies(LONG);
    drop(guard);
    let is_extended = async || scene.key_ends_by().await > Instant::now() + LONG;
    eventually("the store has executed its renewal", SOON, is_extended).await;
    scene.proxy.refuse();
    scene.proxy.cut();

    heir.await.unwrap().unwrap_err();
    sleep(lease + ms(1_000)).await;
    scene.proxy.heal();

    scene.freed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_into_a_black_hole_returns_in_time_and_frees_after_it() {
    let scene = Scene::new();
    let client = scene.client().await;
    let guard = client.on(&scene.key).lease(LONG).acquire().await.unwrap();
    scene.proxy.blackhole();
    let start = Instant::now();

    guard.release().await.unwrap();

    assert!(start.elapsed() < RESPONSE + SLACK, "{:?}", start.elapsed());
    assert!(scene.owner().await.is_some());
    scene.proxy.heal();
    scene.freed().await;
}

/// `Drop` leaves the release to the background and returns, however slow Redis is.
#[tokio::test]
async fn drop_never_blocks() {
    let scene = Scene::new();
    let client = scene.warm(scene.builder().response_timeout(LONG)).await;
    let guards = [client.on(&scene.key), client.on(&unique_key("slow"))];
    let [first, second] = guards.map(|request| request.acquire());
    let (first, second) = (first.await.unwrap(), second.await.unwrap());
    scene.proxy.stall();
    let start = Instant::now();

    drop(first);
    drop(second);
    drop(client);

    assert!(start.elapsed() < SLACK, "{:?}", start.elapsed());
    woken_within(SOON, tokio::task::yield_now()).await.unwrap();
    scene.proxy.heal();
    scene.freed().await;
}

/// A cancelled holder's delete that arrives late does not remove the lock of the next holder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_release_does_not_touch_the_next_holder_of_the_same_client() {
    let scene = Scene::new();
    let client = scene.client().await;
    let first = client.on(&scene.key).acquire().await.unwrap();
    let next = tokio::spawn(client.on(&scene.key).acquire());
    queued_at(&scene.server, &scene.key, 1).await;
    scene.proxy.delay_next_request("EVALSHA", ms(150));

    drop(first);
    let next = next.await.unwrap().unwrap();

    sleep(ms(300)).await;
    assert!(!next.is_lost());
    assert_eq!(scene.owner().await.as_deref(), Some(next.owner()));
    next.release().await.unwrap();
    assert_eq!(scene.owner().await, None);
}

/// A call does not wait for the release of a lock that is known to be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaving_after_the_loss_takes_no_time() {
    let scene = Scene::new();
    let client = scene.warm(scene.builder().response_timeout(LONG)).await;
    let request =
        client.on(&scene.key).lease(ms(1_500)).on_lost(distlock::settings::OnLost::Signal);
    let mut ended = Instant::now();
    let call = request.run(|held| {
        let ended = &mut ended;
        let proxy = &scene.proxy;
        async move {
            proxy.blackhole();
            held.lost().await;
            *ended = Instant::now();
        }
    });

    call.await.unwrap();

    assert!(ended.elapsed() < SLACK, "{:?}", ended.elapsed());
}

/// Otherwise the waiter's place would stay in the store's queue for 15 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_of_a_waiter_is_retried_long_after_one_of_its_requests_got_no_reply() {
    let (scene, lease) = (Scene::new(), ms(1_000));
    let _held = scene.direct().on(&scene.key).lease(LONG).acquire().await.unwrap();
    let client = unpolled(scene.patient());
    scene.proxy.cut_at_next_request(&call_of(CONTEND));
    let waiter = tokio::spawn(client.on(&scene.key).lease(lease).wait(LONG).acquire());
    queued_at(&scene.server, &scene.key, 1).await;
    // That request can no longer take effect.
    sleep(2 * lease).await;
    scene.proxy.answer_next("EVALSHA", "-BUSY script");

    waiter.abort();

    let queue = format!("distlock:{{{}}}:queue", scene.key);
    let is_gone = async || !scene.server.run::<bool>(&["EXISTS", &queue]);
    eventually("the place is given up", SOON, is_gone).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_detach_whose_request_arrives_late_is_released() {
    let scene = Scene::new();
    let client = scene.warm(scene.patient()).await;
    let guard = client.on(&scene.key).lease(LONG).acquire().await.unwrap();
    let stuck = scene.proxy.hold_next_request(&call_of(REPLACE));
    let former = guard.owner().to_owned();
    tokio::select! {
        outcome = guard.detach(LONG) => panic!("answered: {outcome:?}"),
        () = stuck.reached() => {}
    }
    let requests = scene.proxy.requests();
    let replace = requests.iter().find(|it| it.starts_with(&call_of(REPLACE))).unwrap();
    let detached = replace.split(' ').skip_while(|word| *word != former).nth(1).unwrap();
    // The driver's releases overtake the request, and find no detached lock.
    scene.freed().await;
    client.shutdown(SOON).await.expect("both releases are answered");

    // As the stuck request would have, just before the release of the former owner.
    assert!(scene.server.run::<bool>(&["SET", &scene.key, detached, "NX", "EX", "60"]));

    scene.freed().await;
}
