//! Moving a held lock to another process: as the text of a `DetachedLock`, or by an operator's
//! `force_unlock`.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::tasks::{DetachedLock, LockScope};
use distlock::{LockClient, LockErrorKind};
use testkit::{
    Proxy, RedisServer, Store, acquire_command, eventually, on_every_store, patient, scripts,
    unique_key, woken_within,
};

use crate::common::{LONG, LockText, SOON, begun, freed, literal, ms, queued, unpolled};

const LOST: LockErrorKind = LockErrorKind::Lost { completed: false };
const SHARED: LockOptions = LockOptions::new().shared();

on_every_store! {
    detached_lock_is_taken_by_one_of_several_and_by_nobody_in_between: admin detach,
    detached_lock_that_nobody_takes_is_free_after_its_time: admin detach,
    waiter_learns_of_a_detached_lock_though_those_before_it_give_up: admin detach offers,
    waiter_learns_of_a_detached_lock_though_readers_before_it_give_up: admin detach groups offers,
    guard_goes_back_into_the_text_that_it_came_from: admin detach,
    attach_on_a_client_that_was_shut_down_leaves_the_lock_detached: admin detach,
    attach_that_is_dropped_at_any_moment_leaves_the_lock_detached: admin detach,
    attached_lock_has_the_lease_of_its_client: admin detach,
    read_guard_is_not_put_back_into_an_exclusive_lock: admin groups,
    guard_that_others_are_inside_of_is_not_detached: admin,
    place_among_several_holders_is_handed_over: admin groups,
    token_is_higher_after_the_lock_was_handed_over: admin detach,
    lock_taken_from_its_holder_goes_to_the_next_in_line: admin offers,
    one_of_several_holders_loses_its_place_and_the_others_keep_theirs: admin groups,
    holder_that_is_gone_already_costs_nobody_the_lock: admin,
}

async fn detached_lock_is_taken_by_one_of_several_and_by_nobody_in_between(store: Store) {
    let (key, web, workers) =
        (unique_key("detached"), store.client(), [(); 3].map(|()| store.client()));
    let guard = web.on(&key).lease(ms(2_000)).acquire().await.unwrap();
    let held = (*guard).clone();
    let text = guard.detach(LONG).await.unwrap().to_string();
    assert!(held.is_lost());
    assert!(web.on(&key).try_acquire().await.unwrap().is_none());
    // The detached lock is not renewed, but outlasts its original lease.
    assert!(store.remaining(&key).await.unwrap() > LONG / 2);

    let detached: DetachedLock = text.parse().unwrap();
    let attempts = workers.each_ref().map(|worker| tokio::spawn(worker.attach(&detached)));
    let (mut guards, mut errors) = (Vec::new(), Vec::new());
    for attempt in attempts {
        match attempt.await.unwrap() {
            Ok(guard) => guards.push(guard),
            Err(error) => errors.push(error),
        }
    }

    assert_eq!((guards.len(), errors.len()), (1, 2), "{errors:?}");
    assert!(errors.iter().all(|error| error.kind() == LOST && !error.is_retryable()));
    let guard = guards.pop().unwrap();
    assert_eq!(store.owner_of(&key).await.as_deref(), Some(guard.owner()));
    guard.check().unwrap();
    let nested = guard.scope(workers[0].on(&key).try_acquire()).await.unwrap();
    drop(nested);
    guard.release().await.unwrap();
    assert_eq!(store.owner_of(&key).await, None);
}

async fn detached_lock_that_nobody_takes_is_free_after_its_time(store: Store) {
    let (key, client) = (unique_key("too-late"), store.client());
    let guard = client.on(&key).lease(LONG).acquire().await.unwrap();
    let waiter = tokio::spawn(store.client().on(&key).wait(SOON).acquire());
    queued(&store, &key, 1).await;

    let detached = guard.detach(ms(200)).await.unwrap();

    waiter.await.unwrap().expect("told that it ends sooner").release().await.unwrap();

    let error = client.attach(&detached).await.unwrap_err();
    assert_eq!((error.kind(), error.key()), (LOST, Some(&*key)));
    for cause in ["too late", "truncated", "another server"] {
        assert!(error.to_string().contains(cause), "{error}");
    }
    let _next = client.on(&key).try_acquire().await.unwrap().expect("it is free");
    let error = client.attach(&detached).await.unwrap_err();
    assert_eq!(error.kind(), LOST);
}

/// This is needed when a queue redelivers a message.
async fn waiter_learns_of_a_detached_lock_though_those_before_it_give_up(store: Store) {
    third_waiter_is_woken(store, LockOptions::new()).await;
}

async fn waiter_learns_of_a_detached_lock_though_readers_before_it_give_up(store: Store) {
    third_waiter_is_woken(store, SHARED).await;
}

/// The store tells only the `first` two that the lock ends sooner.
async fn third_waiter_is_woken(store: Store, first: LockOptions) {
    let key = unique_key("news");
    let guard = store.client().on(&key).lease(2 * LONG).acquire().await.unwrap();
    let mut waiters = Vec::new();
    for (count, options) in (1..).zip([first.clone(), first, LockOptions::new()]) {
        let request = unpolled(store.builder()).on(&key).options(options);
        waiters.push(tokio::spawn(request.wait(4 * LONG).acquire()));
        queued(&store, &key, count).await;
    }
    let last = waiters.pop().unwrap();

    guard.detach(ms(3_000)).await.unwrap();
    waiters.iter().for_each(|waiter| waiter.abort());

    drop(woken_within(LONG / 3, last).await.expect("it is not woken").unwrap().unwrap());
}

async fn guard_goes_back_into_the_text_that_it_came_from(store: Store) {
    let (key, client) = (unique_key("again"), store.client());
    let guard = client.on(&key).acquire().await.unwrap();
    let detached = guard.detach(LONG).await.unwrap();
    let waiter = tokio::spawn(store.client().on(&key).wait(LONG).acquire());
    queued(&store, &key, 1).await;

    for _ in 0..3 {
        let guard = client.attach(&detached).await.unwrap();
        guard.put_back(&detached, LONG).await.unwrap();
    }

    assert!(!waiter.is_finished());
    let other = client.on(&unique_key("other")).acquire().await.unwrap();
    let refused = other.put_back(&detached, LONG).await.unwrap_err();
    assert_eq!(refused.kind(), LockErrorKind::Config);
    client.attach(&detached).await.unwrap().release().await.unwrap();
    waiter.await.unwrap().unwrap().release().await.unwrap();
}

async fn attach_on_a_client_that_was_shut_down_leaves_the_lock_detached(store: Store) {
    let (key, stopped) = (unique_key("shut-down"), store.client());
    let detached = store.client().on(&key).acquire().await.unwrap().detach(LONG).await.unwrap();
    stopped.shutdown(SOON).await.unwrap();

    let error = stopped.attach(&detached).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::ShutDown);
    assert!(store.remaining(&key).await.unwrap() > LONG / 2);
    store.client().attach(&detached).await.unwrap().release().await.unwrap();
}

async fn attach_that_is_dropped_at_any_moment_leaves_the_lock_detached(store: Store) {
    let (key, worker) = (unique_key("dropped"), store.builder().fencing().build().unwrap());
    let detached = store.client().on(&key).acquire().await.unwrap().detach(LONG).await.unwrap();
    for polls in 1.. {
        let (mut attach, mut left) = (Box::pin(worker.attach(&detached)), polls);
        let attached = poll_fn(|context| {
            left -= 1;
            match attach.as_mut().poll(context) {
                Poll::Ready(attached) => Poll::Ready(Some(attached)),
                Poll::Pending if left == 0 => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            }
        });
        if let Some(attached) = attached.await {
            return attached.unwrap().release().await.unwrap();
        }
    }
}

/// If the worker dies, the lock must not stay for as long as it was detached.
async fn attached_lock_has_the_lease_of_its_client(store: Store) {
    let (key, client) = (unique_key("lease"), store.builder().lease(LONG).build().unwrap());
    let detached = client.on(&key).acquire().await.unwrap().detach(10 * LONG).await.unwrap();

    let guard = client.attach(&detached).await.unwrap();

    // At once: a request that cut it later could arrive after an `extend`, or hit the next holder.
    let left = store.remaining(&key).await.unwrap();
    assert!(left <= LONG + ms(1_000), "{left:?}");
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_of_an_attached_holder_cuts_a_later_lease_however_late_it_comes() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let web = patient(server.url()).instance("web").build().unwrap();
    let detached = web.on("order").acquire().await.unwrap().detach(10 * LONG).await.unwrap();
    let worker = patient(proxy.url()).instance("worker").lease(ms(9_000)).build().unwrap();
    let guard = worker.attach(&detached).await.unwrap();
    let renewals = || {
        proxy.requests().into_iter().filter(|it| it.starts_with(&scripts::call_of(scripts::RENEW)))
    };
    eventually("it is renewed twice", LONG, async || renewals().count() >= 2).await;
    guard.extend(LONG).await.unwrap();

    for late in
        proxy.requests().iter().filter(|it| it.starts_with("EVALSHA") && it.contains("worker/"))
    {
        server.run::<redis::Value>(&late.split(' ').collect::<Vec<_>>());

        let left = ms(server.run(&["PTTL", "order"]));
        assert!(left >= guard.remaining(), "{left:?} after {late}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquire_that_arrives_after_the_detached_lock_has_ended_is_released() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let web = LockClient::builder().url(proxy.url()).wait(LONG).connect().await.unwrap();
    // The first request times out, and the lock is taken on another connection.
    let _late = proxy.hold_next_request(acquire_command());
    let guard = web.on("order").lease(10 * LONG).acquire().await.unwrap();
    let owner: String = server.run(&["GET", "order"]);
    let detached = guard.detach(LONG).await.unwrap();
    let worker = patient(server.url()).build().unwrap();
    worker.attach(&detached).await.unwrap().release().await.unwrap();

    assert!(server.run::<bool>(&["SET", "order", &owner, "NX", "PX", "600000"]));

    eventually("it is released", LONG, async || !server.run::<bool>(&["EXISTS", "order"])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn detach_that_arrives_after_max_hold_names_max_hold() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let web = patient(proxy.url()).lease(ms(2_000)).build().unwrap();
    let guard = web.on("order").wait(LONG).max_hold(ms(2_000)).acquire().await.unwrap();
    let request = proxy.hold_next_request(&scripts::call_of(scripts::REPLACE));
    let detach = tokio::spawn(guard.detach(LONG));
    request.reached().await;
    eventually("the key has expired", LONG, async || !server.run::<bool>(&["EXISTS", "order"]))
        .await;

    request.open();

    let error = detach.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::HoldLimit, "{error}");
}

async fn read_guard_is_not_put_back_into_an_exclusive_lock(store: Store) {
    let (key, client) = (unique_key("kind"), store.client());
    let detached = client.on(&key).acquire().await.unwrap().detach(LONG).await.unwrap();
    client.attach(&detached).await.unwrap().release().await.unwrap();
    let shared = client.on(&key).options(SHARED).acquire().await.unwrap();

    let error = shared.put_back(&detached, LONG).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
    freed(&store, &key).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attach_whose_reply_is_lost_can_be_repeated_by_the_same_client() {
    let (server, _proxy, detached, worker) = attach_fails_after_its_request_took_effect().await;

    let guard = worker.attach(&detached).await.unwrap();

    assert_eq!(server.run::<String>(&["GET", detached.key()]), guard.owner());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attach_whose_reply_is_lost_is_undone_for_another_client() {
    let (server, _proxy, detached, _worker) = attach_fails_after_its_request_took_effect().await;

    let owner = || server.run::<String>(&["GET", detached.key()]);
    eventually("it is given back", LONG / 2, async || owner().starts_with("web/")).await;

    assert!(server.run::<u128>(&["PTTL", detached.key()]) > 5 * LONG.as_millis());
    let _guard = patient(server.url()).build().unwrap().attach(&detached).await.unwrap();
}

/// The network fails once the store has changed the owner, and is back after the call has failed.
async fn attach_fails_after_its_request_took_effect()
-> (RedisServer, Proxy, DetachedLock, LockClient) {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let web = patient(server.url()).instance("web").build().unwrap();
    let detached = web.on("order").acquire().await.unwrap().detach(10 * LONG).await.unwrap();
    let worker = patient(proxy.url()).instance("worker").build().unwrap();
    let reply = proxy.hold_next_reply(&scripts::call_of(scripts::REPLACE));
    let attach = tokio::spawn(worker.attach(&detached));
    reply.reached().await;
    assert!(server.run::<String>(&["GET", "order"]).starts_with("worker/"));
    proxy.refuse();
    proxy.cut();
    assert!(attach.await.unwrap().unwrap_err().is_retryable());
    proxy.heal();
    (server, proxy, detached, worker)
}

async fn guard_that_others_are_inside_of_is_not_detached(store: Store) {
    let (key, client) = (unique_key("inside"), store.client());
    let guard = client.on(&key).acquire().await.unwrap();
    let nested = guard.scope(client.on(&key).acquire()).await.unwrap().unwrap();

    let error = guard.detach(LONG).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Config, "{error}");
    nested.check().expect("the nested call still has the lock");
    nested.release().await.unwrap();
    assert_eq!(store.owner_of(&key).await, None);

    let guard = client.on(&key).acquire().await.unwrap();
    let (started, is_started) = tokio::sync::oneshot::channel();
    let (end, may_end) = tokio::sync::oneshot::channel();
    let scope = guard.scope(async { LockScope::current() }).await.unwrap();
    let spawned = tokio::spawn(scope.instrument(async move {
        started.send(()).unwrap();
        may_end.await.unwrap();
    }));
    is_started.await.unwrap();
    assert_eq!(guard.detach(LONG).await.unwrap_err().kind(), LockErrorKind::Config);
    end.send(()).unwrap();
    spawned.await.unwrap().expect("it keeps the lock to its end");
}

async fn place_among_several_holders_is_handed_over(store: Store) {
    let (key, client) = (unique_key("place"), store.client());
    let [guard, other] = [(); 2].map(|()| client.on(&key).options(SHARED).lease(LONG).acquire());
    let (guard, other) = (guard.await.unwrap(), other.await.unwrap());

    let detached = guard.detach(LONG).await.unwrap();
    let guard = store.client().attach(&detached).await.unwrap();

    assert_eq!(client.inspect(literal(&key)).await.unwrap().holders().len(), 2);
    assert!(client.on(&key).try_acquire().await.unwrap().is_none());
    guard.release().await.unwrap();
    other.check().unwrap();
    other.release().await.unwrap();
    assert_eq!(store.owner_of(&key).await, None);
}

async fn token_is_higher_after_the_lock_was_handed_over(store: Store) {
    let (key, client) = (unique_key("token"), store.client());
    let guard = client.on(&key).fencing().acquire().await.unwrap();
    let first = guard.fencing_token().await.unwrap();
    let detached = guard.detach(LONG).await.unwrap();

    let fenced = store.builder().fencing().build().unwrap();
    let guard = fenced.attach(&detached).await.unwrap();

    assert!(guard.fencing_token().await.unwrap() > first);
    guard.release().await.unwrap();
}

async fn lock_taken_from_its_holder_goes_to_the_next_in_line(store: Store) {
    let (key, holder, operator) = (unique_key("stuck"), store.client(), store.client());
    holder.listen();
    let stuck = begun(holder.on(&key).lease(LONG), |_| std::future::pending()).await;
    let waiter = tokio::spawn(store.client().on(&key).wait(LONG).acquire());
    queued(&store, &key, 1).await;

    let unlocked = operator.force_unlock(literal(&key)).await.unwrap();

    assert!(unlocked.was_held() && unlocked.may_still_run(), "{unlocked:?}");
    assert!(unlocked.may_run_for() < LONG, "{unlocked:?}");
    let guard = waiter.await.unwrap().unwrap();
    // The holder must be notified: its next renewal is only due after 20 seconds.
    let stopped = woken_within(SOON, stuck).await.expect("it was told");
    assert_eq!(stopped.unwrap().unwrap_err().kind(), LOST);
    guard.check().unwrap();
    guard.release().await.unwrap();
    assert!(!operator.force_unlock(literal(&key)).await.unwrap().was_held());
}

async fn one_of_several_holders_loses_its_place_and_the_others_keep_theirs(store: Store) {
    let (key, clients) = (unique_key("one-of-several"), [(); 3].map(|()| store.client()));
    let limited = LockOptions::new().max_holders(3);
    let mut guards = Vec::new();
    for client in &clients {
        guards.push(
            client.on(&key).options(limited.clone()).lease(ms(2_900)).acquire().await.unwrap(),
        );
    }
    let waiter = store.client().on(&key).options(limited).wait(LONG).acquire();
    let waiter = tokio::spawn(waiter);
    queued(&store, &key, 1).await;
    let status = clients[0].inspect(literal(&key)).await.unwrap();
    let victim = guards.remove(1);
    let shown = status.holders().iter().find(|holder| holder.owner().as_str() == victim.owner());

    let unlocked = clients[0].force_unlock(shown.unwrap()).await.unwrap();

    assert!(unlocked.was_held());
    waiter.await.unwrap().unwrap().release().await.unwrap();
    victim.lost().await;
    guards.iter().for_each(|guard| guard.check().unwrap());
    for guard in guards {
        guard.release().await.unwrap();
    }
    drop(victim);
    assert_eq!(store.owner_of(&key).await, None);
}

async fn holder_that_is_gone_already_costs_nobody_the_lock(store: Store) {
    let (key, client) = (unique_key("gone"), store.client());
    let first = client.on(&key).acquire().await.unwrap();
    let status = client.inspect(literal(&key)).await.unwrap();
    first.release().await.unwrap();
    let next = client.on(&key).acquire().await.unwrap();

    let unlocked = store.client().force_unlock(&status.holders()[0]).await.unwrap();

    assert!(!unlocked.was_held() && !unlocked.may_still_run(), "{unlocked:?}");
    assert_eq!(store.owner_of(&key).await.as_deref(), Some(next.owner()));
    next.release().await.unwrap();
    assert!(!client.force_unlock(&status).await.unwrap().was_held());
}

/// Two nodes of a quorum could give the lock to different owners.
#[tokio::test(start_paused = true)]
async fn quorum_refuses_to_change_an_owner() {
    let (store, key) = (Store::quorum(), unique_key("quorum"));
    let client = store.client();
    let guard = client.on(&key).acquire().await.unwrap();

    let error = client.force_unlock(literal(&key)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Config);
    let error = guard.detach(Duration::from_mins(1)).await.unwrap_err();
    assert!(error.to_string().contains("quorum"), "{error}");
    freed(&store, &key).await;
}
