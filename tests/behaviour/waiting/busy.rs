//! Which errors say that a lock is busy.

use std::pin::pin;
use std::time::Duration;

use distlock::{LockClient, LockError, LockErrorKind, LockRequest};
use testkit::scripts::{ISSUE_TOKEN, call_of};
use testkit::{Proxy, RedisServer, Store, acquire_of, on_every_store, patient, unique_key};
use tokio::time::sleep;

use crate::common::{ANSWERED, LONG, LockText, calls_wait, connected, literal, ms, poll_once};

on_every_store! {
    lock_that_is_held_here_or_elsewhere_is_busy,
}

async fn refusal(request: LockRequest) -> (LockErrorKind, bool) {
    let error: LockError = request.acquire().await.unwrap_err();
    (error.kind(), error.is_busy())
}

async fn lock_that_is_held_here_or_elsewhere_is_busy(store: Store) {
    let (holder, other) = (connected(&store).await, connected(&store).await);
    let key = unique_key("busy");
    let _held = holder.on(&key).wait(LONG).acquire().await.unwrap();

    for client in [&holder, &other] {
        let single = || client.on(&key).wait(Duration::ZERO);
        for request in [single(), single().fencing(), single().retry_errors(LONG)] {
            assert_eq!(refusal(request).await, (LockErrorKind::Timeout, true));
        }
        assert_eq!(refusal(client.on(&key).wait(ANSWERED)).await, (LockErrorKind::Timeout, true));
        let full = client.on(&key).wait(LONG).max_waiters(0);
        assert_eq!(refusal(full).await, (LockErrorKind::QueueFull, true));
    }
}

/// A client that has used its connection through `proxy`.
async fn behind(proxy: &Proxy) -> LockClient {
    let client = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    client.on(&unique_key("warm")).run(|_| async {}).await.unwrap();
    client
}

#[tokio::test]
async fn wait_that_ends_before_any_answer_is_not_busy() {
    let proxy = Proxy::start(RedisServer::shared().address());
    let (client, key) = (behind(&proxy).await, unique_key("unanswered"));
    proxy.stall();

    let alone = client.on(&unique_key("alone")).wait(ms(50));
    assert_eq!(refusal(alone).await, (LockErrorKind::Timeout, false));
    let several = client.lock_all(["a", "b"].map(|name| literal(&unique_key(name))));
    assert_eq!(refusal(several.wait(ms(50))).await, (LockErrorKind::Timeout, false));

    // A caller ahead that has had no answer either says nothing about the lock.
    let mut first = pin!(client.on(&key).acquire());
    assert!(poll_once(first.as_mut()).await.is_pending());
    assert_eq!(refusal(client.on(&key).wait(ms(50))).await, (LockErrorKind::Timeout, false));
}

#[tokio::test]
async fn one_of_several_keys_is_busy_if_its_try_was_answered() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let (client, holder) = (behind(&proxy).await, patient(server.url()).build().unwrap());
    let _held = holder.on("b").wait(LONG).acquire().await.unwrap();
    // The try passes. The request that begins the wait does not.
    proxy.hold_next_request(&acquire_of("b")).open();
    let unanswered = proxy.hold_next_request(&acquire_of("b"));

    let both = client.lock_all(["a", "b"].map(literal)).wait(ANSWERED);

    assert_eq!(refusal(both).await, (LockErrorKind::Timeout, true));
    assert!(unanswered.is_reached());
}

/// The error of a call that waits for the key `hot` for so many `tenths` of its `wait`, and whose next
/// `command` then gets no answer.
async fn after_the_queue(
    request: fn(&LockClient) -> LockRequest,
    command: &str,
    tenths: u32,
    is_held_here: bool,
) -> LockError {
    let (server, wait) = (RedisServer::start(), ms(8_000));
    let proxy = Proxy::start(server.address());
    let client = behind(&proxy).await;
    let holder = if is_held_here { client.clone() } else { behind(&proxy).await };
    let held = holder.on("hot").acquire().await.unwrap();
    let call = tokio::spawn(request(&client).wait(wait).acquire());
    calls_wait(&client, "hot", 1).await;
    let _unanswered = proxy.hold_next_request(command);
    sleep(wait * tenths / 10).await;
    drop(held);
    call.await.unwrap().unwrap_err()
}

#[tokio::test]
async fn wait_that_was_mostly_spent_behind_holders_is_busy() {
    let cart = |client: &LockClient| client.lock_all(["hot", "idle"].map(literal));
    let acquire_idle = acquire_of("idle");
    let issue_token = call_of(ISSUE_TOKEN);

    let errors = tokio::join!(
        after_the_queue(cart, &acquire_idle, 6, false),
        after_the_queue(cart, &acquire_idle, 6, true),
        after_the_queue(|client| client.on("hot").fencing(), &issue_token, 6, false),
    );

    for error in <[_; 3]>::from(errors) {
        assert_eq!((error.is_busy(), error.key()), (true, Some("hot")), "{error}");
        assert!(!error.to_string().contains("store"), "{error}");
    }
}

#[tokio::test]
async fn wait_that_was_mostly_spent_on_the_store_is_not_busy() {
    let cart = |client: &LockClient| client.lock_all(["hot", "idle"].map(literal));
    let acquire_idle = acquire_of("idle");

    let error = after_the_queue(cart, &acquire_idle, 0, true).await;

    assert_eq!((error.is_busy(), error.key()), (false, Some("idle")), "{error}");
}

#[tokio::test(start_paused = true)]
async fn queue_that_an_outage_has_filled_is_not_busy() {
    let store = distlock::testing::MemoryStore::new();
    let client = LockClient::builder().memory_store(store.clone()).max_waiters(1).build().unwrap();
    let _held = client.on("held").acquire().await.unwrap();
    let _waiter = tokio::spawn(client.on("held").wait(LONG).acquire());
    calls_wait(&client, "held", 1).await;
    assert_eq!(refusal(client.on("held")).await, (LockErrorKind::QueueFull, true));

    store.go_down();
    let _waiter = tokio::spawn(client.on("free").wait(LONG).acquire());
    calls_wait(&client, "free", 1).await;

    assert_eq!(refusal(client.on("free")).await, (LockErrorKind::QueueFull, false));
    let single = client.on("free").wait(Duration::ZERO);
    assert_eq!(refusal(single.clone()).await, (LockErrorKind::Backend, false));
    assert_eq!(refusal(single.retry_errors(ms(500))).await, (LockErrorKind::Backend, false));
}
