//! Which requests `LockLayer::if_busy` answers, over real connections.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::map_request;
use axum::routing::{MethodRouter, post as on_post};
use distlock::layer::{Deadline, FinishLayer, LockLayer, RequestHead};
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use futures_util::stream;
use http::StatusCode;
use testkit::eventually;
use testkit::http::{fetch, serve};

use crate::bodies::request_bodies::{of_size, upload};
use crate::kit::{ANSWERED, Answer, Door, LONG, SOON, grpc, hold, post, waiters, with_header};

const BUSY: (StatusCode, &str) = (StatusCode::CONFLICT, "busy");
const SHORT: Duration = Duration::from_millis(20);

/// A layer with both functions. `on_rejected` sends the default response with another body.
fn lock(locks: &LockClient) -> LockLayer {
    LockLayer::new(locks, "sku:<query:id as u8>")
        .wait(SHORT)
        .if_busy(|_| BUSY)
        .on_rejected(|rejection| rejection.response().map(|_| "rejected"))
}

fn sell() -> MethodRouter {
    on_post(async || "sold")
}

async fn send(route: MethodRouter, request: Request) -> Answer {
    fetch(serve(Router::new().route("/", route)).await, request).await.unwrap()
}

#[track_caller]
fn assert_is(answer: &Answer, status: u16, text: &str) {
    assert_eq!((answer.status.as_u16(), answer.text()), (status, text));
}

#[tokio::test]
async fn answers_a_try_lock_a_timeout_and_a_full_queue() {
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "sku:7").await;
    tokio::spawn(locks.lock(LockKey::literal("sku:7")).wait(LONG).acquire());
    waiters(&locks, 1).await;
    let full = lock(&locks).wait(LONG).max_waiters(1);

    for layer in [lock(&locks).wait(Duration::ZERO), lock(&locks), full] {
        for route in [sell().layer(layer.clone()), sell().layer(layer.buffered())] {
            assert_is(&send(route, of_size("/?id=7", 5)).await, 409, "busy");
        }
    }
    assert_is(&send(sell().layer(lock(&locks).wait(LONG)), post("/?id=8")).await, 200, "sold");
}

#[tokio::test]
async fn answers_a_wait_that_a_deadline_shortened_but_not_a_request_that_came_too_late() {
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "sku:7").await;
    for (left, status, text) in [(ANSWERED, 409, "busy"), (Duration::ZERO, 503, "rejected")] {
        let deadline = map_request(move |mut request: Request| async move {
            request.extensions_mut().insert(Deadline::after(left));
            request
        });
        let route = sell().route_layer(lock(&locks).wait(LONG)).layer(deadline);

        let answer = send(route, post("/?id=7")).await;

        assert_is(&answer, status, text);
        assert_eq!(answer.header("retry-after"), None);
    }
}

#[tokio::test]
async fn sees_the_head_of_the_request_and_may_stream_its_response() {
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "sku").await;
    let layer = LockLayer::new(&locks, "sku").wait(SHORT).if_busy(|rejection| {
        let line = format!("{} {} ", rejection.method(), rejection.uri());
        let tenant = rejection.headers()["x-tenant"].to_str().unwrap().to_owned();
        Body::from_stream(stream::iter([line, tenant].map(Ok::<_, Infallible>)))
    });

    let answer = send(sell().layer(layer), with_header(post("/?a=b"), "x-tenant", "north")).await;

    assert_is(&answer, 200, "POST /?a=b north");
}

#[tokio::test]
async fn only_an_error_without_its_own_retry_after_gets_the_default_one() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    store.insert_foreign("sku:7", "another holder", Some(LONG));
    let retry_after = async |status, own: Option<&'static str>| {
        let status = StatusCode::from_u16(status).unwrap();
        let layer =
            lock(&locks).if_busy(move |_| (status, own.map(|it| [("retry-after", it)]), ()));
        let answer = send(sell().layer(layer.wait(ANSWERED)), post("/?id=7")).await;
        assert_eq!(answer.status, status);
        answer.header("retry-after").map(|seconds| seconds.parse::<u64>().unwrap())
    };

    let delays = tokio::join!(
        retry_after(200, None),
        retry_after(303, None),
        retry_after(400, None),
        retry_after(503, None),
        retry_after(409, Some("777")),
    );

    assert!(matches!(delays, (None, None, Some(1..=60), Some(1..=60), Some(777))), "{delays:?}");
}

#[tokio::test]
async fn bad_requests_and_grpc_calls_go_to_on_rejected_although_the_lock_is_busy() {
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "sku:7").await;
    let route = || sell().layer(lock(&locks).buffered().max_body_size(8).body_timeout(SHORT));
    let (stalled, _frames) = upload(post("/?id=7"));

    assert_is(&send(route(), post("/?id=seven")).await, 400, "rejected");
    assert_is(&send(route(), stalled).await, 408, "rejected");
    assert_is(&send(route(), of_size("/?id=7", 9)).await, 413, "rejected");
    assert_is(&send(route(), grpc("/?id=7")).await, 200, "rejected");
}

#[tokio::test]
async fn lost_lock_and_outage_go_to_on_rejected() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let losing = store.clone();
    let loses = on_post(move || {
        losing.lose("sku:7");
        std::future::pending::<()>()
    });

    assert_is(&send(loses.layer(lock(&locks).wait(LONG)), post("/?id=7")).await, 500, "rejected");
    store.go_down();
    let route = sell().layer(lock(&locks).wait(Duration::ZERO));
    assert_is(&send(route, post("/?id=8")).await, 503, "rejected");
}

#[tokio::test]
async fn busy_error_of_another_lock_gets_the_default_response() {
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "other").await;
    let outer = || lock(&locks).wait(LONG);
    let nested = locks.lock(LockKey::literal("other")).wait(SHORT);
    let key = |_: &RequestHead<'_>| Err::<LockKey, _>(LockError::from_kind(LockErrorKind::Timeout));

    for route in [
        on_post(move || nested.run(|_| async {})).layer(outer()),
        sell().route_layer(LockLayer::new(&locks, "other").wait(SHORT)).layer(outer()),
        sell().layer(LockLayer::with_key(&locks, key).if_busy(|_| BUSY)),
    ] {
        let answer = send(route, post("/?id=7")).await;

        assert!(answer.text().contains("urn:distlock:busy"), "{answer:?}");
    }
}

#[tokio::test]
async fn finish_layer_does_not_cover_work_in_the_attribute_s_if_busy() {
    async fn enqueue(door: &Door) -> Result<(), LockError> {
        door.pass().await;
        Ok(())
    }
    #[distributed_lock(key = "sku", client = locks, wait = "0s", if_busy = enqueue(&door).await)]
    async fn buy(locks: LockClient, door: Door) -> Result<(), LockError> {
        Ok(())
    }
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "sku").await;
    let door = Door::closed();
    let in_handler = door.clone();
    let route = on_post(move || buy(locks, in_handler)).layer(FinishLayer::new());
    let request = tokio::spawn(send(route, post("/")));
    door.wait_for_entry(1).await;

    request.abort();

    eventually("the work is cancelled", SOON, async || door.inside() == 0).await;
}
