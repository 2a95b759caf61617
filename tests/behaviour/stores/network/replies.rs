//! The reply to an acquire, or to one of its follow-up requests, is lost or late.

use distlock::LockErrorKind;
use futures_util::future::join_all;
use testkit::scripts::{CONTEND, ISSUE_TOKEN, REPLACE, call_of};
use testkit::{CommandLog, acquire_command, acquire_of, eventually, patient, woken_within};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Fault, RESPONSE, Scene};
use crate::common::{
    ANSWERED, Inside, LONG, LockText, SOON, WOKEN, calls_wait, ms, poll_once, queued_at, unpolled,
};

/// The reply to the first `SET` is lost in each way there is. It is sent again with the same owner, so
/// that the client recognises its own lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquire_whose_reply_is_lost_is_one_hold_all_the_same() {
    let faults: [(&str, Fault); 4] = [
        ("dropped", |scene| scene.proxy.drop_next_reply(acquire_command())),
        ("cut", |scene| scene.proxy.cut_at_next_reply(acquire_command())),
        ("cut before", |scene| scene.proxy.cut_at_next_request(acquire_command())),
        ("late", |scene| scene.proxy.delay_next_reply(acquire_command(), RESPONSE + ms(50))),
    ];
    for (fault, make) in faults {
        let scene = Scene::new();
        let client = scene.client().await;
        make(&scene);
        let start = Instant::now();

        let guard = client.on(&scene.key).lease(LONG).wait(LONG).acquire().await.unwrap();

        // A retry under a new owner would have to wait out the lease.
        assert!(start.elapsed() < SOON, "{fault}: {:?}", start.elapsed());
        assert_eq!(scene.owner().await.as_deref(), Some(guard.owner()), "{fault}");
        assert!(guard.remaining() > LONG / 2, "{fault}: {:?}", guard.remaining());
        guard.release().await.unwrap();
        assert_eq!(scene.owner().await, None, "{fault}");
    }
}

/// The retry finds that the lock already belongs to the new owner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_that_is_handed_over_is_taken_once_though_the_reply_is_lost() {
    let faults: [(&str, Fault); 2] = [
        ("dropped", |scene| scene.proxy.drop_next_reply(&call_of(REPLACE))),
        ("cut", |scene| scene.proxy.cut_at_next_reply(&call_of(REPLACE))),
    ];
    for (fault, make) in faults {
        let scene = Scene::new();
        let client = scene.client().await;
        // `detach` also loads the script that `attach` uses.
        let guard = scene.direct().on(&scene.key).acquire().await.unwrap();
        let detached = guard.detach(LONG).await.unwrap();
        make(&scene);

        let guard = client.attach(&detached).await.unwrap();

        assert_eq!(scene.owner().await.as_deref(), Some(guard.owner()), "{fault}");
        guard.check().unwrap();
        guard.release().await.unwrap();
        assert_eq!(scene.owner().await, None, "{fault}");
    }
}

/// The server has put the waiter into its queue, and the reply that says so is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_whose_reply_was_lost_leaves_no_place_behind() {
    let scene = Scene::new();
    let client = scene.warm(scene.builder().response_timeout(ms(1_000))).await;
    let guard = scene.direct().on(&scene.key).acquire().await.unwrap();
    scene.proxy.drop_next_reply("EVALSHA");

    let error = client.on(&scene.key).wait(ms(500)).acquire().await.unwrap_err();

    assert!(matches!(error.kind(), LockErrorKind::Timeout | LockErrorKind::Backend), "{error}");
    queued_at(&scene.server, &scene.key, 0).await;
    guard.release().await.unwrap();
    assert!(scene.direct().on(&scene.key).try_acquire().await.unwrap().is_some());
}

/// The first try has found the holder; the time runs out before the queue answers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn time_out_names_the_holder_that_the_try_has_found() {
    let scene = Scene::new();
    let guard = scene.direct().on(&scene.key).acquire().await.unwrap();
    let client = scene.warm(scene.builder().response_timeout(LONG)).await;
    let gate = scene.proxy.hold_next_reply(&call_of(CONTEND));

    let error = client.on(&scene.key).wait(ANSWERED).acquire().await.unwrap_err();

    assert!(gate.is_reached(), "the answer of the queue is under way");
    assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}");
    assert_eq!(error.owner(), Some(guard.owner()));
    guard.release().await.unwrap();
}

/// A token that comes later than the lease ends is of no use: the lock is taken again, within `wait`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_token_does_not_let_a_locked_function_start_on_a_lapsed_lock() {
    let scene = Scene::new();
    let client = scene.builder().response_timeout(LONG).wait(LONG).build().unwrap();
    let guard = scene.direct().on(&scene.key).acquire().await.unwrap();
    let (inside, lease) = (Inside::default(), ms(2_000));
    let request = client.on(&scene.key).lease(lease).fencing();
    let call = tokio::spawn(request.run({
        let inside = inside.clone();
        move |held| async move {
            let _visit = inside.enter();
            assert!(held.remaining() >= lease / 3, "{:?} left", held.remaining());
        }
    }));
    queued_at(&scene.server, &scene.key, 1).await;
    // A grant from the queue has no token, so the token takes a separate request.
    let issue_token = call_of(ISSUE_TOKEN);
    scene.proxy.delay_next_reply(&issue_token, lease + ms(100));

    guard.release().await.unwrap();

    call.await.unwrap().unwrap();
    assert_eq!(inside.total(), 1);
    scene.freed().await;
}

/// Even with slow round trips, a cancelled request is settled by its own reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_call_over_a_slow_network_is_settled_by_one_answer() {
    let scene = Scene::new();
    let client = scene.warm(scene.builder().response_timeout(ms(1_000))).await;
    scene.proxy.delay_replies(ms(180));
    let mut call = Box::pin(client.on(&scene.key).lease(ms(20_000)).acquire());
    assert!(poll_once(call.as_mut()).await.is_pending());
    // Not a `timeout`: one that fires late polls the call again, and finds the reply.
    sleep(ms(50)).await;
    drop(call);
    scene.freed().await;
    let log = CommandLog::start(&scene.server);

    client.shutdown(SOON).await.expect("all is released, and known to be");

    // On a busy machine the driver may have begun to connect for a retry. A release that is not
    // settled would be repeated for the whole lease.
    eventually("nothing is sent any more", ms(10_000), async || {
        let mark = log.mark();
        sleep(ms(1_200)).await;
        // Ignore the `PING` that checks whether the slow connection is dead.
        log.since(mark).iter().all(|command| command == "PING")
    })
    .await;
}

/// A call that is no longer polled while its first request is in flight does not block other calls.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_that_is_never_polled_again_is_in_nobodys_way() {
    for held in [false, true] {
        let scene = Scene::new();
        let client = scene.warm(scene.patient().__poll_interval(LONG)).await;
        let mut guard = None;
        if held {
            guard = Some(scene.direct().on(&scene.key).acquire().await.unwrap());
        }
        let gate = scene.proxy.hold_next_reply(acquire_command());
        let mut forgotten = Box::pin(client.on(&scene.key).lease(ms(600)).wait(LONG).acquire());
        assert!(poll_once(forgotten.as_mut()).await.is_pending());
        gate.reached().await;
        gate.open();
        let start = Instant::now();

        let calls = (0..3).map(|_| client.on(&scene.key).wait(LONG).run(|_| async {}));
        let release = async {
            if let Some(guard) = guard {
                calls_wait(&client, &scene.key, 3).await;
                guard.release().await.unwrap();
            }
        };
        let (outcomes, ()) = tokio::join!(join_all(calls), release);
        for outcome in outcomes {
            outcome.unwrap();
        }

        // If the forgotten try was granted, the other calls wait out its lease.
        assert!(start.elapsed() < WOKEN, "held: {held}: {:?}", start.elapsed());
        assert!(client.on(&scene.key).try_acquire().await.unwrap().is_some());
        // When polled again, the forgotten call either gets the lock or learns that it is too late.
        match forgotten.await {
            Ok(guard) => {
                assert_eq!(scene.owner().await.as_deref(), Some(guard.owner()));
                guard.release().await.unwrap();
            }
            Err(error) => super::assert_late_grant(&error),
        }
        scene.freed().await;
    }
}

/// A script that takes a lock is not sent again behind a release, so the server must know it already.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_change_of_owner_on_a_server_succeeds_beside_a_release() {
    let scene = Scene::new();
    let client = scene.warm(scene.patient()).await;
    let guard = client.on(&scene.key).min_hold(LONG).acquire().await.unwrap();
    let (holder, other) = (guard.owner().to_owned(), client.on("other").acquire().await.unwrap());
    let gate = scene.proxy.hold_next_reply(&call_of(REPLACE));
    let releasing = tokio::spawn(guard.release());
    gate.reached().await;
    drop(other);

    gate.open();

    releasing.await.unwrap().unwrap();
    assert_ne!(scene.owner().await.unwrap(), holder, "a late renewal must miss the resting lock");
}

/// The process ends after `shutdown`, and with it whatever gives the lock back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_waits_until_the_lock_of_an_attach_is_detached_again() {
    for is_dropped in [true, false] {
        let scene = Scene::new();
        let client = scene.warm(scene.patient()).await;
        let guard = scene.direct().on(&scene.key).acquire().await.unwrap();
        let detached = guard.detach(LONG).await.unwrap();
        let (owner, gate) = (scene.owner().await, scene.proxy.hold_next_reply(&call_of(REPLACE)));
        let attaching = tokio::spawn(client.attach(&detached));
        gate.reached().await;
        if is_dropped {
            attaching.abort();
            assert!(attaching.await.unwrap_err().is_cancelled());
        }
        let error = client.shutdown(ms(0)).await.unwrap_err();
        assert!(error.to_string().contains(&scene.key), "{error}");
        gate.open();

        client.shutdown(LONG).await.unwrap();

        assert_eq!(scene.owner().await, owner, "{is_dropped}");
    }
}

/// The release is repeated after the `min_hold`, and finds the key under its resting owner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiter_is_woken_though_the_release_within_a_min_hold_was_dropped_halfway() {
    let scene = Scene::new();
    let (client, min_hold) = (scene.warm(scene.patient()).await, ms(6_000));
    let waiting = unpolled(patient(scene.server.url()));
    let guard = client.on(&scene.key).lease(LONG).min_hold(min_hold).acquire().await.unwrap();
    let start = Instant::now();
    let waiter = tokio::spawn(waiting.on(&scene.key).wait(10 * LONG).acquire());
    queued_at(&scene.server, &scene.key, 1).await;
    let gate = scene.proxy.hold_next_request(&call_of(REPLACE));
    let mut releasing = Box::pin(guard.release());
    tokio::select! {
        outcome = &mut releasing => panic!("answered: {outcome:?}"),
        // The resting key then ends this much later than the `min_hold`.
        () = async { gate.reached().await; sleep(min_hold / 2).await } => gate.open(),
    }
    sleep_until(start + min_hold).await;

    drop(releasing);

    let _guard = woken_within(LONG / 2, waiter).await.expect("it is woken").unwrap().unwrap();
}

#[tokio::test]
async fn reply_that_follows_an_unexpected_reply_is_discarded() {
    let scene = Scene::new();
    let client = scene.patient().connect().await.unwrap();
    let lock = async |key| client.on(key).acquire().await.unwrap();
    // The server learns the script.
    lock("warm").await.fencing_token().await.unwrap();
    let (first, second) = (lock("first").await, lock("second").await);
    // Two replies to one request.
    scene.proxy.answer_next(&call_of(ISSUE_TOKEN), "#t\r\n:7");

    let (_, token) = tokio::join!(biased; first.fencing_token(), second.fencing_token());

    assert!(!token.is_ok_and(|token| token.get() == 7), "it is the reply to another request");
}

/// A proxy that retries can deliver a request twice. The lease then began with the first delivery.
#[tokio::test]
async fn acquire_that_arrives_twice_is_granted_and_renewed_before_its_use() {
    let scene = Scene::new();
    let client = scene.warm(scene.patient().wait(LONG)).await;
    let gate = scene.proxy.hold_next_request(&acquire_of(&scene.key));
    let call = tokio::spawn(client.on(&scene.key).lease(10 * LONG).try_acquire());
    gate.reached().await;
    let requests = scene.proxy.requests().join(" ");
    let owner = requests.split(' ').skip_while(|word| *word != scene.key).nth(1).unwrap();
    scene.server.run::<()>(&["SET", &scene.key, owner, "EX", "60"]);

    gate.open();

    let guard = call.await.unwrap().unwrap().expect("the holder is the caller itself");
    assert!(ms(scene.server.run(&["PTTL", &scene.key])) >= guard.remaining());
}
