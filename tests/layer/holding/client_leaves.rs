//! Over real sockets: clients that leave, transfers that are cut off, a handler that calls itself.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{any, post as on_post};
use bytes::Bytes;
use distlock::layer::{FinishLayer, Hold, LockLayer};
use distlock::{HeldLock, LockClient, lock_key};
use futures_util::stream;
use http::StatusCode;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use testkit::http::{Connection, Version, fetch, serve};
use testkit::{RedisServer, Store, eventually, unique_key};
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::StreamExt;
use tower::ServiceExt;

use crate::kit::{Door, QUEUED, SOON, freed, grpc, holds, post};

fn slow(layer: LockLayer, door: &Door) -> Router {
    let door = door.clone();
    let handler = move || async move {
        door.pass().await;
        "done"
    };
    Router::new().route("/", on_post(handler).route_layer(layer))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stream_that_is_reset_on_a_living_connection_frees_the_lock_when_its_handler_ends() {
    let (store, key) = (Store::redis(), unique_key("layer"));
    let door = Door::closed();
    let address = serve(slow(LockLayer::new(&store.client(), key.clone()), &door)).await;
    let mut connection = Connection::open(address, Version::Http2).await;

    tokio::select! {
        _ = connection.send(post("/")) => panic!("the door is closed"),
        () = door.wait_for_entry(1) => {}
    }

    door.let_in(1);
    freed(&store, &key).await;
    assert_eq!(door.finished(), 1);
    door.let_in(1);
    let response = connection.send(post("/")).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_that_finishes_does_so_under_its_lock_when_its_client_leaves() {
    let (store, key) = (Store::redis(), unique_key("layer"));
    for version in [Version::Http1, Version::Http2] {
        let (client, door) = (store.client(), Door::closed());
        let at_door = door.clone();
        let handler = move || async move { at_door.pass().await };
        let method = on_post(handler).route_layer(FinishLayer::new());
        let method = method.route_layer(LockLayer::new(&client, key.clone()));
        // The server's call stands at this door until it is dropped.
        let calls = Door::closed();
        let at_door = calls.clone();
        let watched = from_fn(move |request, next: Next| {
            let door = at_door.clone();
            async move { tokio::join!(door.pass(), next.run(request)).1 }
        });
        let address = serve(Router::new().route("/", method).layer(watched)).await;
        let mut connection = Connection::open(address, version).await;
        let asked = tokio::spawn(async move { connection.send(post("/")).await.map(drop) });
        door.wait_for_entry(1).await;

        asked.abort();
        eventually("the server drops the call", SOON, async || calls.inside() == 0).await;
        assert_eq!(holds(&client), 1);
        assert!(store.owner_of(&key).await.is_some());
        door.let_in(1);

        eventually("the handler is done", SOON, async || door.finished() == 1).await;
        freed(&store, &key).await;
    }
}

/// An app whose response body yields a line every ten milliseconds, without end.
fn endless(layer: LockLayer) -> Router {
    let handler = || async {
        let ticks = tokio::time::interval(Duration::from_millis(10));
        let lines = tokio_stream::wrappers::IntervalStream::new(ticks)
            .map(|_| Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"line\n"))));
        Response::new(Body::new(StreamBody::new(lines)))
    };
    Router::new().route("/", on_post(handler).route_layer(layer))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_leaves_in_mid_body_frees_the_lock() {
    let (store, key) = (Store::redis(), unique_key("layer"));
    let layer = LockLayer::new(&store.client(), key.clone()).hold(Hold::UntilBodyEnd);
    let address = serve(endless(layer)).await;
    for version in [Version::Http1, Version::Http2] {
        let mut connection = Connection::open(address, version).await;
        let mut body = connection.send(post("/")).await.unwrap().into_body();
        for _ in 0..3 {
            body.frame().await.unwrap().unwrap();
        }
        assert!(store.owner_of(&key).await.is_some());

        drop((body, connection));

        freed(&store, &key).await;
    }
}

/// Begins a response whose stream sends a write that takes effect after 200 ms, and hangs up on it.
/// Returns how many writes the next holder sees, and how long it has waited.
async fn hang_up_on_a_stream(request: http::Request<Body>) -> (u32, Duration) {
    let (client, sold) = (LockClient::in_memory(), Arc::new(AtomicU32::new(0)));
    let database = Arc::clone(&sold);
    let handler = async move || {
        Body::from_stream(stream::once(tokio::spawn(async move {
            sleep(Duration::from_millis(200)).await;
            database.fetch_add(1, Ordering::SeqCst).to_string()
        })))
    };
    let layer = LockLayer::new(&client, "stock").hold(Hold::UntilBodyEnd);
    let app = Router::new().route("/", any(handler)).route_layer(layer);
    let mut body = app.oneshot(request).await.unwrap().into_body();
    timeout(Duration::from_millis(10), body.frame()).await.unwrap_err();

    drop(body);

    let left_at = Instant::now();
    let read = async |_| (sold.load(Ordering::SeqCst), left_at.elapsed());
    client.lock(lock_key!("stock")).run(read).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn next_holder_sees_the_write_of_a_stream_whose_client_left() {
    for request in [post("/"), grpc("/")] {
        let (sold, waited) = hang_up_on_a_stream(request).await;

        assert!(sold == 1 && waited < Duration::from_millis(2_100), "{sold} after {waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn download_whose_client_left_can_resume_immediately() {
    let (_, waited) = hang_up_on_a_stream(http::Request::new(Body::empty())).await;

    assert_eq!(waited, Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_lost_in_mid_body_never_looks_like_a_clean_end() {
    let (store, key) = (Store::redis(), unique_key("layer"));
    let layer = LockLayer::new(&store.client(), key.clone())
        .hold(Hold::UntilBodyEnd)
        .lease(Duration::from_millis(1_500));
    let address = serve(endless(layer)).await;
    for (version, request) in
        [(Version::Http1, post("/")), (Version::Http2, post("/")), (Version::Http2, grpc("/"))]
    {
        let mut connection = Connection::open(address, version).await;
        let mut body = connection.send(request).await.unwrap().into_body();
        body.frame().await.unwrap().unwrap();

        store.remove(&key).await;

        let end = loop {
            match body.frame().await {
                Some(Ok(_)) => {}
                Some(Err(error)) => break error,
                None => panic!("a clean end over {version:?}"),
            }
        };
        println!("{version:?}: {end:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_that_calls_its_own_route_is_refused_as_a_likely_deadlock() {
    let server = RedisServer::start();
    let client = LockClient::connect(&server.url()).await.unwrap();
    let layer = LockLayer::new(&client, "layer:self").wait(QUEUED);
    let layer = layer.on_rejected(|rejection| {
        let mut response = Response::new(rejection.error().to_string());
        *response.status_mut() = rejection.status();
        response
    });
    // The server calls itself: the second request does not inherit the first request's lock.
    let address = Arc::new(std::sync::OnceLock::new());
    let own = Arc::clone(&address);
    let handler = move |_: HeldLock| async move {
        let inner = fetch(*own.get().unwrap(), post("/")).await.unwrap();
        format!("{}: {}", inner.status, inner.text())
    };
    let served = serve(Router::new().route("/", on_post(handler).route_layer(layer))).await;
    address.set(served).unwrap();

    let answer = fetch(served, post("/")).await.unwrap();

    assert!(answer.text().starts_with("423 Locked: "), "{}", answer.text());
    assert!(answer.text().contains("likely self-deadlock"), "{}", answer.text());
}
