//! More requests than a lock can serve: the early 429, and the advice on when to return.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post as on_post;
use bytes::Bytes;
use distlock::layer::LockLayer;
use distlock::{LockClient, LockKey, LockRequest};
use futures_util::{FutureExt, stream};
use http::Request;
use tokio::time::sleep;

use crate::grpc::calls::retry_delay;
use crate::kit::{Answer, LONG, ask, grpc, hold, post, waiters};

fn sku(locks: &LockClient) -> LockRequest {
    locks.lock(LockKey::literal("sku")).name("sku")
}

fn layer(locks: &LockClient) -> LockLayer {
    LockLayer::new(locks, "sku").name("sku")
}

/// Sends `request` with a body, as HTTP/2, through `layer`. Also returns whether the body was read.
async fn upload(layer: LockLayer, mut request: Request<Body>) -> (Answer, bool) {
    *request.version_mut() = http::Version::HTTP_2;
    let app = Router::new().route("/", on_post(async |_: Bytes| ()).route_layer(layer.buffered()));
    let is_read = Arc::new(AtomicBool::new(false));
    let reading = Arc::clone(&is_read);
    let body = stream::once(async move {
        reading.store(true, Ordering::Relaxed);
        Ok::<_, Infallible>("an order")
    });
    let answer = ask(&app, request.map(|_| Body::from_stream(body))).await;
    (answer, is_read.load(Ordering::Relaxed))
}

async fn status_and_read(layer: LockLayer) -> (u16, bool) {
    let (answer, is_read) = upload(layer, post("/")).await;
    (answer.status.as_u16(), is_read)
}

#[tokio::test(start_paused = true)]
async fn full_queue_is_answered_before_the_body_is_read_and_counted_once() {
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "sku").await;
    tokio::spawn(sku(&locks).wait(LONG).acquire());
    waiters(&locks, 1).await;
    sleep(LONG / 2).await;
    let full = layer(&locks).max_waiters(1).on_rejected(|rejection| {
        let error = rejection.error();
        assert_eq!((error.key(), error.waited()), (Some("sku"), Some(Duration::ZERO)));
        rejection.response()
    });

    assert_eq!(status_and_read(full.clone()).await, (429, false));
    let (answer, is_read) = upload(full, grpc("/")).await;
    assert_eq!((answer.header("grpc-status"), is_read), (Some("8"), false));
    assert_eq!(locks.stats().locks.iter().map(|lock| lock.failed).sum::<u64>(), 2);

    assert_eq!(status_and_read(layer(&locks).max_waiters(2)).await, (423, true));
    let single_try = layer(&locks).max_waiters(1).wait(Duration::ZERO);
    assert_eq!(status_and_read(single_try).await, (423, true));
}

#[tokio::test(start_paused = true)]
async fn body_is_read_while_nobody_is_queued() {
    let locks = LockClient::in_memory();
    let no_queue = || layer(&locks).max_waiters(0);
    assert_eq!(status_and_read(no_queue()).await, (200, true));

    let _reader = sku(&locks).shared().acquire().await.unwrap();
    assert_eq!(status_and_read(no_queue().shared()).await, (200, true));
    assert_eq!(status_and_read(no_queue()).await, (429, true));
}

#[tokio::test(start_paused = true)]
async fn nested_request_passes_a_full_queue() {
    let locks = LockClient::in_memory();
    let guard = hold(&locks, "sku").await;
    tokio::spawn(sku(&locks).wait(LONG).acquire());
    waiters(&locks, 1).await;

    let nested = guard.scope(status_and_read(layer(&locks).max_waiters(1))).await;

    assert_eq!(nested.unwrap(), (200, true));
}

#[tokio::test(start_paused = true)]
async fn reader_that_may_try_passes_a_queue_that_is_no_longer_polled() {
    let locks = LockClient::in_memory();
    let held = hold(&locks, "sku").await;
    let mut forgotten = Box::pin(sku(&locks).wait(LONG).acquire());
    assert!(forgotten.as_mut().now_or_never().is_none());
    held.release().await.unwrap();
    sleep(LONG / 2).await;
    waiters(&locks, 1).await;

    assert_eq!(status_and_read(layer(&locks).max_waiters(1).shared()).await, (200, true));
}

/// A single try, like a waiter on a busy machine, is not told when the holder's lease ends.
#[tokio::test(start_paused = true)]
async fn retry_after_is_at_most_a_lease_if_the_rest_of_the_holder_s_is_unknown() {
    let locks = LockClient::in_memory();
    for _ in 0..10 {
        sku(&locks).run(|_| sleep(LONG)).await.unwrap();
    }
    let _held = hold(&locks, "sku").await;
    let lock = layer(&locks).wait(Duration::ZERO);

    let (http, _) = upload(lock.clone(), post("/")).await;
    let (call, _) = upload(lock, grpc("/")).await;

    assert_eq!(http.header("retry-after"), Some("10"));
    let status = tonic::Status::from_header_map(&call.headers).unwrap();
    assert_eq!(retry_delay(&status), Some(Duration::from_secs(10)));
}
