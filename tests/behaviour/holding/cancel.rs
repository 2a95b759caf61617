//! A call that is dropped at any of its awaits leaves nothing: no key, no place in a queue, no
//! renewal; and the next caller gets in, after a moment if the call's function had begun.
//!
//! Each call is polled n times and dropped, for every n until it is done: once right after the n-th
//! poll, and once when it has been woken again but not polled. On Redis each reply comes late, so
//! that every stage lasts.

use std::cell::Cell;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use distlock::{LockClient, LockErrorKind, LockGuard};
use redis::AsyncCommands;
use testkit::{
    CommandLog, Proxy, RedisServer, Store, acquire_command, eventually, on_every_store, patient,
    unique_key, woken_within,
};
use tokio::sync::{Notify, OnceCell};
use tokio::time::Instant;

use crate::common::{
    LONG, LockText, SETTLES, SLACK, SOON, bound, freed_after_a_moment, literal, make_a_short_call,
    ms, waits_for_its_own,
};

on_every_store! {
    dropped_run_leaves_nothing,
    dropped_first_call_of_a_client_leaves_nothing,
    dropped_waiter_leaves_nothing,
    dropped_waiter_behind_another_leaves_the_other_its_turn,
    dropped_local_waiter_leaves_nothing,
    dropped_try_leaves_nothing,
    dropped_call_on_several_keys_leaves_nothing,
    dropped_nested_call_leaves_the_outer_hold_alone,
    dropped_release_goes_on_in_the_background,
    dropped_extend_leaves_the_lock_ours,
    dropped_look_at_the_holder_leaves_the_client_usable,
    dropped_shutdown_can_be_called_again,
}

/// A store whose replies a proxy delays, if the store is Redis.
struct Scene {
    store: Store,
    proxy: Option<Proxy>,
    /// The client that takes a lock after it was left.
    next: OnceCell<LockClient>,
}

const DELAY: Duration = ms(15);
/// A lock that is not released stays held this long.
const LEASE: Duration = ms(6_000);

impl Scene {
    fn of(store: Store) -> Self {
        let proxy = match &store {
            Store::Redis(server) => Some(Proxy::start(server.address())),
            _ => None,
        };
        if let Some(proxy) = &proxy {
            proxy.delay_replies(DELAY);
        }
        Self { store, proxy, next: OnceCell::new() }
    }

    fn client(&self) -> LockClient {
        let builder = match &self.proxy {
            None => self.store.builder(),
            Some(proxy) => patient(proxy.url()),
        };
        builder.lease(LEASE).wait(LONG).build().unwrap()
    }

    /// A client whose keys stay for about 100 ms after a function was cut off.
    async fn used_client(&self) -> LockClient {
        let client = self.client();
        make_a_short_call(&client).await;
        client
    }

    /// Another client, which has connected already: on a busy machine that can outlast a short wait.
    async fn rival(&self) -> LockClient {
        self.store.builder().wait(LONG).connect().await.unwrap()
    }

    async fn nothing_is_left(&self, key: &str, n: usize) {
        // On a real server this is long before a lease or a queue entry expires.
        let within = bound(&self.store, ms(200), SLACK);
        match &self.store {
            // On each node, not only on most.
            Store::Quorum(nodes) => {
                let free = async || nodes.iter().all(|store| store.get(key).is_none());
                eventually(&format!("{key} is free, n = {n}"), within, free).await;
            }
            store @ (Store::Memory(_) | Store::Other(_)) => {
                let free = async || store.owner_of(key).await.is_none();
                eventually(&format!("{key} is free, n = {n}"), within, free).await;
            }
            Store::Redis(server) => {
                let mut connection = server.connection().await;
                let keys = [
                    key.to_owned(),
                    format!("distlock:{{{key}}}:queue"),
                    format!("distlock:{{{key}}}:waiters"),
                ];
                eventually(&format!("{key} and its queue are gone, n = {n}"), within, async || {
                    connection.exists::<_, usize>(&keys).await.unwrap() == 0
                })
                .await;
            }
        }
        // Acquire with another client. It may have to wait: the last request may only now reach the
        // server, with its release right behind it.
        let next = self.next.get_or_init(|| self.rival()).await;
        let next = next.on(key).wait(within).acquire().await;
        next.unwrap_or_else(|error| panic!("n = {n}: {error}")).release().await.unwrap();
    }

    /// On Redis, checks that commands for `key` have stopped.
    async fn nothing_is_sent_for(&self, key: &str) {
        if let Store::Redis(server) = &self.store {
            nothing_is_sent(server, |command| command.contains(key)).await;
        }
    }
}

/// Checks that no renewal is sent, and that releases stop soon. A release may still follow a
/// last-moment request or a late reply.
async fn nothing_is_sent(server: &RedisServer, concerns: impl Fn(&str) -> bool) {
    let log = CommandLog::start(server);
    let release = words_of_a_release(server, &log).await;
    let start = Instant::now();
    loop {
        let mark = log.mark();
        // A leaked hold would be renewed within a third of its lease.
        tokio::time::sleep(LEASE / 3 + ms(500)).await;
        let sent: Vec<_> =
            log.since(mark).into_iter().filter(|command| concerns(command)).collect();
        let others: Vec<_> = sent.iter().filter(|sent| !sent.starts_with(&release)).collect();
        assert!(others.is_empty(), "{others:#?}");
        if sent.is_empty() {
            return;
        }
        assert!(start.elapsed() < LONG / 2, "given back again and again: {sent:#?}");
    }
}

/// The first two words of a release command.
async fn words_of_a_release(server: &RedisServer, log: &CommandLog) -> String {
    let client = patient(server.url()).build().unwrap();
    let (key, mark) = (unique_key("release"), log.mark());
    client.on(&key).acquire().await.unwrap().release().await.unwrap();
    let sent = log.since(mark);
    let release = sent.iter().rfind(|sent| sent.starts_with("EVALSHA") && sent.contains(&key));
    release.expect("it was released").split(' ').take(2).collect::<Vec<_>>().join(" ")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    AfterPoll,
    AfterWake,
}

#[derive(Default)]
struct Alarm(Notify);

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Polls `future` up to `polls` times, waiting for a wake-up in between, then drops it. Returns
/// whether it completed.
async fn dropped_after<F: Future>(polls: usize, moment: Moment, future: F) -> bool {
    let alarm = Arc::new(Alarm::default());
    let waker = Waker::from(Arc::clone(&alarm));
    let mut future = pin!(future);
    for poll in 1..=polls {
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            return true;
        }
        if poll == polls && moment == Moment::AfterPoll {
            break;
        }
        woken_within(SOON, alarm.0.notified()).await.expect("woken at last");
    }
    false
}

/// Drops a future from `call` at each of its awaits in turn, and runs `check` after each drop.
async fn at_every_await<F: Future>(mut call: impl FnMut() -> F, mut check: impl AsyncFnMut(usize)) {
    for moment in [Moment::AfterPoll, Moment::AfterWake] {
        let mut polls = 0;
        loop {
            let done = dropped_after(polls, moment, call()).await;
            check(polls).await;
            if done {
                break;
            }
            polls += 1;
            assert!(polls < 200, "it never ends");
        }
    }
}

async fn body(client: &LockClient, key: &str) {
    tokio::task::yield_now().await;
    client.on(key).run(|_| tokio::task::yield_now()).await.unwrap();
}

async fn dropped_run_leaves_nothing(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-run"));
    let client = scene.used_client().await;
    let call = || client.on(&key).run(|_| body(&client, &key));

    at_every_await(call, async |n| scene.nothing_is_left(&key, n).await).await;

    scene.nothing_is_sent_for(&key).await;
}

async fn dropped_first_call_of_a_client_leaves_nothing(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-first"));
    let has_begun = &Cell::new(false);
    // Use a new client each time, so that the call has to connect too.
    let call = || {
        let client = scene.client();
        let function = async |_| {
            has_begun.set(true);
            tokio::task::yield_now().await;
            has_begun.set(false);
        };
        let request = client.on(&key);
        async move {
            request.run(function).await.unwrap();
            drop(client);
        }
    };

    at_every_await(call, async |n| {
        if has_begun.take() {
            tokio::time::sleep(SETTLES).await;
        }
        scene.nothing_is_left(&key, n).await;
    })
    .await;

    scene.nothing_is_sent_for(&key).await;
}

async fn dropped_waiter_leaves_nothing(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-wait"));
    let client = scene.used_client().await;
    let holder = scene.rival().await;
    for moment in [Moment::AfterPoll, Moment::AfterWake] {
        for polls in 0.. {
            let guard = holder.on(&key).acquire().await.unwrap();
            // Release once the waiter is queued or has been dropped.
            let release = async {
                tokio::time::sleep(3 * DELAY).await;
                guard.release().await.unwrap();
            };
            let call = client.on(&key).run(|_| body(&client, &key));
            let (done, ()) = tokio::join!(dropped_after(polls, moment, call), release);
            scene.nothing_is_left(&key, polls).await;
            if done {
                break;
            }
        }
    }
    scene.nothing_is_sent_for(&key).await;
}

async fn dropped_waiter_behind_another_leaves_the_other_its_turn(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-heir"));
    let client = scene.used_client().await;
    let holder = scene.rival().await;
    for moment in [Moment::AfterPoll, Moment::AfterWake] {
        for polls in 1.. {
            let guard = holder.on(&key).acquire().await.unwrap();
            let first = client.on(&key).run(|_| body(&client, &key));
            let mut first = Box::pin(first);
            assert!(crate::common::poll_once(first.as_mut()).await.is_pending());
            // It releases by itself: on a busy machine it may overtake a `first` that is polled late.
            let second = tokio::spawn(client.on(&key).run(|_| async {}));
            let release = async {
                tokio::time::sleep(3 * DELAY).await;
                guard.release().await.unwrap();
            };
            let (done, ()) = tokio::join!(dropped_after(polls, moment, first), release);
            second.await.unwrap().unwrap();
            scene.nothing_is_left(&key, polls).await;
            if done {
                break;
            }
        }
    }
}

/// The lock is passed on inside of the client, at different moments of the waiter's life.
async fn dropped_local_waiter_leaves_nothing(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-local"));
    let client = scene.used_client().await;
    for moment in [Moment::AfterPoll, Moment::AfterWake] {
        for held_for in [ms(0), ms(5), 3 * DELAY] {
            for polls in 0.. {
                let guard = client.on(&key).acquire().await.unwrap();
                let release = async {
                    tokio::time::sleep(held_for).await;
                    drop(guard);
                };
                let call = client.on(&key).run(|_| body(&client, &key));
                let (done, ()) = tokio::join!(dropped_after(polls, moment, call), release);
                scene.nothing_is_left(&key, polls).await;
                if done {
                    break;
                }
            }
        }
    }
    scene.nothing_is_sent_for(&key).await;
}

async fn dropped_try_leaves_nothing(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-try"));
    let client = scene.client();

    let call = || client.on(&key).try_acquire();
    at_every_await(call, async |n| scene.nothing_is_left(&key, n).await).await;

    let guard = scene.rival().await.on(&key).acquire().await.unwrap();
    let held =
        async |_| assert_eq!(scene.store.owner_of(&key).await.as_deref(), Some(guard.owner()));
    at_every_await(call, held).await;
}

async fn dropped_call_on_several_keys_leaves_nothing(store: Store) {
    let scene = Scene::of(store);
    let (a, b) = (unique_key("cancel-all-a"), unique_key("cancel-all-b"));
    let client = scene.used_client().await;
    let call = || client.lock_all([literal(&a), literal(&b)]).run(|_| tokio::task::yield_now());

    at_every_await(call, async |n| {
        scene.nothing_is_left(&a, n).await;
        scene.nothing_is_left(&b, n).await;
    })
    .await;

    scene.nothing_is_sent_for(&a).await;
}

async fn dropped_nested_call_leaves_the_outer_hold_alone(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-nested"));
    let client = scene.used_client().await;
    for moment in [Moment::AfterPoll, Moment::AfterWake] {
        for polls in 0.. {
            let guard = client.on(&key).acquire().await.unwrap();
            let call = guard.scope(async {
                // A sibling runs first, so that the call is also dropped while it waits for its turn.
                let sibling = client.on(&key).run(|_| tokio::time::sleep(ms(5)));
                tokio::join!(sibling, client.on(&key).run(|_| body(&client, &key)))
            });

            let done = dropped_after(polls, moment, call).await;

            let owner = scene.store.owner_of(&key).await;
            assert_eq!(owner.as_deref(), Some(guard.owner()), "n = {polls}");
            assert!(!guard.is_lost());
            let next = guard.scope(client.on(&key).wait(SETTLES + SLACK).run(|_| async {}));
            next.await.unwrap().expect("the next nested call enters");
            guard.release().await.unwrap();
            scene.nothing_is_left(&key, polls).await;
            if done {
                break;
            }
        }
    }
}

async fn dropped_release_goes_on_in_the_background(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-release"));
    let client = scene.client();
    for moment in [Moment::AfterPoll, Moment::AfterWake] {
        for polls in 0.. {
            let guard: LockGuard = client.on(&key).acquire().await.unwrap();
            let done = dropped_after(polls, moment, guard.release()).await;
            scene.nothing_is_left(&key, polls).await;
            if done {
                break;
            }
        }
    }
    scene.nothing_is_sent_for(&key).await;
}

async fn dropped_extend_leaves_the_lock_ours(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-extend"));
    let client = scene.client();
    let guard = client.on(&key).acquire().await.unwrap();

    at_every_await(
        || guard.extend(2 * LEASE),
        async |n| {
            assert!(!guard.is_lost(), "n = {n}");
            let owner = scene.store.owner_of(&key).await;
            assert_eq!(owner.as_deref(), Some(guard.owner()));
        },
    )
    .await;

    guard.release().await.unwrap();
    scene.nothing_is_left(&key, 0).await;
}

async fn dropped_look_at_the_holder_leaves_the_client_usable(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-holder"));
    let call = || {
        let client = scene.client();
        let key = literal(&key);
        async move { client.holder(key).await.unwrap() }
    };

    at_every_await(call, async |n| scene.nothing_is_left(&key, n).await).await;
}

async fn dropped_shutdown_can_be_called_again(store: Store) {
    let (scene, key) = (Scene::of(store), unique_key("cancel-shutdown"));
    for moment in [Moment::AfterPoll, Moment::AfterWake] {
        for polls in 0.. {
            let client = scene.used_client().await;
            let (begin, begun) = tokio::sync::oneshot::channel::<()>();
            let call = tokio::spawn(client.on(&key).run(|_| async {
                begin.send(()).unwrap();
                std::future::pending::<()>().await;
            }));
            begun.await.unwrap();
            let waiter = tokio::spawn(client.on(&key).wait(LONG).acquire());
            waits_for_its_own(&scene.store, &client, &key).await;

            let done = dropped_after(polls, moment, client.shutdown(ms(30))).await;

            if polls > 0 {
                let error = waiter.await.unwrap().unwrap_err();
                assert_eq!(error.kind(), LockErrorKind::ShutDown);
            } else {
                waiter.abort();
            }
            client.shutdown(ms(30)).await.unwrap();
            let error = call.await.unwrap().unwrap_err();
            assert_eq!(error.kind(), LockErrorKind::ShutDown);
            freed_after_a_moment(&scene.store, &key).await;
            scene.nothing_is_left(&key, polls).await;
            if done {
                break;
            }
        }
    }
}

// On Redis alone.

/// The reply is under way for 50 ms, and the caller gives up before, during and after that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquire_timed_out_at_any_millisecond_leaves_nothing() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = LockClient::builder().url(proxy.url()).lease(LEASE).build().unwrap();
    client.holder(literal("warm")).await.unwrap();
    proxy.delay_replies(ms(50));
    let mut connection = server.connection().await;
    for time in (0..100).step_by(3) {
        let key = unique_key("timed-out");
        let acquired = tokio::time::timeout(ms(time), client.on(&key).acquire()).await;
        drop(acquired);
        eventually(&format!("nothing is left after {time} ms"), SLACK, async || {
            connection.exists::<_, usize>(&key).await.unwrap() == 0
        })
        .await;
    }
    nothing_is_sent(&server, |command| command.contains("timed-out:")).await;
}

/// A thousand short calls, dropped around the reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_calls_dropped_around_the_reply_leave_no_renewal() {
    let server = RedisServer::start();
    let client = patient(server.url()).lease(LEASE).build().unwrap();
    let keys: Vec<_> = (0..8).map(|_| unique_key("short")).collect();
    let tasks: Vec<_> = keys
        .iter()
        .cloned()
        .map(|key| {
            let client = client.clone();
            tokio::spawn(async move {
                for round in 0..250_u64 {
                    let call = client.on(&key).run(|_| tokio::task::yield_now());
                    let limit = Duration::from_micros(round * 37 % 1_500);
                    if let Ok(outcome) = tokio::time::timeout(limit, call).await {
                        outcome.unwrap();
                    }
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let mut connection = server.connection().await;
    eventually("no key is left", SLACK, async || {
        connection.exists::<_, usize>(&keys).await.unwrap() == 0
    })
    .await;
    nothing_is_sent(&server, |command| command.contains("short:")).await;
}

/// A future that was polled once and then forgotten, with a grant that comes later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_that_is_never_polled_again_does_not_keep_its_grant() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let client = LockClient::builder().url(proxy.url()).build().unwrap();
    let key = unique_key("forgotten");
    client.holder(literal(&key)).await.unwrap();
    let guard = patient(server.url()).build().unwrap();
    let guard = guard.on(&key).acquire().await.unwrap();
    let mut forgotten = Box::pin(client.on(&key).wait(LONG).acquire());
    let gate = proxy.hold_next_reply(acquire_command());
    assert!(matches!(crate::common::poll_once(forgotten.as_mut()).await, Poll::Pending));
    gate.reached().await;
    guard.release().await.unwrap();
    gate.open();

    let other = patient(server.url()).build().unwrap();
    // If the forgotten call held the lock, it would be renewed for ever.
    let other = other.on(&key).wait(LONG / 2).acquire().await.unwrap();

    other.release().await.unwrap();
    drop(forgotten);
}

/// The grant arrives so late that it must be renewed first, and the caller is dropped during that
/// renewal.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_at_the_renewal_of_a_late_grant_leaves_nothing() {
    let scene = Scene::of(Store::redis());
    let proxy = scene.proxy.as_ref().unwrap();
    proxy.heal();
    let builder = LockClient::builder().url(proxy.url()).response_timeout(LONG);
    let client = builder.lease(LEASE).wait(LONG).build().unwrap();
    let key = unique_key("late-grant");
    client.holder(literal(&key)).await.unwrap();
    proxy.delay_next_reply(acquire_command(), LEASE / 2);
    let renewal = proxy.hold_next_reply("EVALSHA");
    let call = tokio::spawn(client.on(&key).acquire());
    renewal.reached().await;
    assert!(scene.store.owner_of(&key).await.is_some());

    call.abort();

    scene.nothing_is_left(&key, 0).await;
}
