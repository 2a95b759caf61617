//! Interrupted work gets a response that HTTP clients do not repeat. `tests/peers` tries real ones.

use std::future::pending;
use std::time::Duration;
use std::{io, thread};

use axum::body::Body;
use axum::routing::post as on_post;
use axum::{Extension, Router};
use distlock::layer::{Hold, LockLayer};
use distlock::settings::OnLost;
use distlock::{HeldLock, LockClient, LockKey};
use futures_util::{FutureExt, stream};
use http::StatusCode;
use http_body_util::BodyExt;
use testkit::Store;
use testkit::http::{Connection, Version, serve};
use tower::ServiceExt;
use tower_http::compression::CompressionLayer;

use crate::kit::{LONG, ask, grpc, hold, holds, post, waiters, with_header};

/// The ways in which a response fails after its handler has returned, but before the server has sent anything.
#[derive(Clone, Copy, Debug)]
enum Failure {
    LayerFindsTheLoss,
    /// A compression layer turns the first `Pending` after a chunk into output, and is polled again.
    LayerFindsTheLossAfterAChunk,
    ReleaseFindsTheLoss,
    StreamFindsTheLoss,
}

fn failing(failure: Failure) -> Router {
    let store = Store::memory();
    let lock = LockLayer::new(&store.client(), "sale").hold(Hold::UntilBodyEnd);
    let lock = match failure {
        Failure::LayerFindsTheLoss | Failure::LayerFindsTheLossAfterAChunk => lock,
        Failure::ReleaseFindsTheLoss => lock.on_lost(OnLost::Signal).strict(),
        Failure::StreamFindsTheLoss => lock.on_lost(OnLost::Signal),
    };
    let sell = async move |held: HeldLock| {
        let losing = lose(store, held);
        let body = match failure {
            Failure::LayerFindsTheLoss => {
                Body::from_stream(stream::once(losing.then(|_| pending::<io::Result<&str>>())))
            }
            Failure::LayerFindsTheLossAfterAChunk | Failure::ReleaseFindsTheLoss => {
                Body::from_stream(stream::once(losing.map(|_| io::Result::Ok("sold"))))
            }
            Failure::StreamFindsTheLoss => {
                Body::from_stream(stream::once(losing.map(Err::<&str, _>)))
            }
        };
        (StatusCode::CREATED, body)
    };
    Router::new().route("/", on_post(sell).route_layer(lock))
}

/// Takes the lock from its holder, and has a renewal find that.
async fn lose(store: Store, held: HeldLock) -> distlock::LockError {
    store.remove(held.key()).await;
    held.extend(LONG).await.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn response_whose_lock_ended_in_the_handler_is_rejected_unless_its_body_may_run() {
    let text: fn() -> Body = || Body::from("sold");
    let stream: fn() -> Body = || Body::from_stream(stream::iter([io::Result::Ok("sold")]));
    for (on_lost, is_strict, body, expected) in [
        (OnLost::Cancel, false, text, Err("urn:distlock:lost\"")),
        (OnLost::Cancel, false, stream, Err("urn:distlock:lost\"")),
        (OnLost::Cancel, true, text, Err("urn:distlock:lost-completed")),
        (OnLost::Cancel, true, stream, Err("urn:distlock:lost\"")),
        (OnLost::Signal, true, text, Err("urn:distlock:lost-completed")),
        (OnLost::Signal, false, text, Ok("sold")),
        (OnLost::Signal, false, stream, Ok("sold")),
    ] {
        let case = format!("{on_lost:?}, strict: {is_strict}, {expected:?}");
        let app = losing_in_the_handler(on_lost, is_strict, body);

        let answer = ask(&app, post("/")).await;

        match expected {
            Ok(text) => assert_eq!((answer.status.as_u16(), answer.text()), (200, text), "{case}"),
            Err(problem) => {
                assert_eq!(answer.status, 500, "{case}");
                assert!(answer.text().contains(problem), "{case}: {}", answer.text());
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn strict_stream_under_signal_runs_to_its_end_before_it_fails() {
    let stream = || Body::from_stream(stream::iter([io::Result::Ok("sold")]));
    let app = losing_in_the_handler(OnLost::Signal, true, stream);

    let mut body = app.oneshot(post("/")).await.unwrap().into_body();

    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "sold");
    body.frame().await.unwrap().unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn grpc_stream_whose_lock_ended_in_the_handler_fails_in_its_trailers() {
    let store = Store::memory();
    let lock = LockLayer::new(&store.client(), "sale").hold(Hold::UntilBodyEnd);
    let sell = async move |held: HeldLock| {
        lose(store, held).await;
        ([("content-type", "application/grpc")], "message")
    };
    let app = Router::new().route("/", on_post(sell).route_layer(lock));

    let response = app.oneshot(grpc("/")).await.unwrap();

    assert!(!response.headers().contains_key("grpc-status"));
    assert_eq!(
        response.into_body().collect().await.unwrap().trailers().unwrap()["grpc-status"],
        "10"
    );
}

#[tokio::test]
async fn response_that_is_ready_after_max_hold_is_rejected_and_frees_its_lock() {
    let locks = LockClient::in_memory();
    let max_hold = Duration::from_millis(500);
    let lock = LockLayer::new(&locks, "sale").hold(Hold::UntilBodyEnd).max_hold(max_hold);
    let sell = async move |held: HeldLock| {
        // Blocks, because the layer would cancel a handler that awaits. That also stops the memory store's
        // renewals, so a check just before the end of `max_hold` could find the lease expired instead.
        thread::sleep(max_hold);
        assert!(held.check().is_err(), "max_hold has run out");
        "sold"
    };
    let app = Router::new().route("/", on_post(sell).route_layer(lock));

    let answer = ask(&app, post("/")).await;

    assert_eq!(answer.status, 500);
    assert!(answer.text().contains("urn:distlock:hold-limit"), "{}", answer.text());
    assert_eq!(holds(&locks), 0);
}

fn losing_in_the_handler(on_lost: OnLost, is_strict: bool, body: fn() -> Body) -> Router {
    let store = Store::memory();
    let lock = LockLayer::new(&store.client(), "sale").hold(Hold::UntilBodyEnd).on_lost(on_lost);
    let lock = if is_strict { lock.strict() } else { lock };
    let sell = async move |held: HeldLock| lose(store, held).map(|_| body()).await;
    Router::new().route("/", on_post(sell).route_layer(lock))
}

#[tokio::test]
async fn status_arrives_before_a_streamed_response_is_cut_off() {
    for failure in [
        Failure::LayerFindsTheLoss,
        Failure::LayerFindsTheLossAfterAChunk,
        Failure::ReleaseFindsTheLoss,
        Failure::StreamFindsTheLoss,
    ] {
        for version in [Version::Http1, Version::Http2] {
            let compressed = failing(failure).layer(CompressionLayer::new());
            for (app, is_compressed) in [(failing(failure), false), (compressed, true)] {
                let case = format!("{failure:?}, {version:?}, compressed: {is_compressed}");
                let mut connection = Connection::open(serve(app).await, version).await;
                let request = with_header(post("/"), "accept-encoding", "gzip");

                let response = connection.send(request).await.expect(&case);

                assert_eq!(response.status(), StatusCode::CREATED, "{case}");
                assert_eq!(response.headers().contains_key("content-encoding"), is_compressed);
                response.into_body().collect().await.expect_err(&case);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn failing_body_gives_up_its_lock_before_it_waits() {
    let locks = LockClient::in_memory();
    let lock = LockLayer::new(&locks, "sale").hold(Hold::UntilBodyEnd).max_hold(LONG);
    let app = Router::new().route("/", on_post(async || "sold").route_layer(lock));
    let mut body = app.oneshot(post("/")).await.unwrap().into_body();
    tokio::time::sleep(LONG).await;

    assert!(body.frame().now_or_never().is_none());

    assert_eq!(holds(&locks), 0);
    body.collect().await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn own_error_of_a_stream_is_immediate_while_the_lock_is_held() {
    let locks = LockClient::in_memory();
    let lock = LockLayer::new(&locks, "sale").hold(Hold::UntilBodyEnd);
    let broken = async || Body::from_stream(stream::iter([Err::<&str, _>("broken")]));
    let app = Router::new().route("/", on_post(broken).route_layer(lock));
    let mut body = app.oneshot(post("/")).await.unwrap().into_body();

    let frame = body.frame().now_or_never().expect("the error is not delayed");

    assert_eq!(frame.unwrap().unwrap_err().to_string(), "broken");
    assert_eq!(holds(&locks), 0);
}

#[tokio::test]
async fn body_that_is_polled_outside_a_runtime_fails_immediately() {
    let store = Store::memory();
    let lock = LockLayer::new(&store.client(), "sale").hold(Hold::UntilBodyEnd);
    let sell = async |held: HeldLock| (Extension(held), "sold");
    let app = Router::new().route("/", on_post(sell).route_layer(lock));
    let mut response = app.oneshot(post("/")).await.unwrap();
    lose(store, response.extensions_mut().remove().unwrap()).await;

    let reading = thread::spawn(|| response.into_body().collect().now_or_never());

    assert!(reading.join().unwrap().expect("there is no timer to wait for").is_err());
}

#[tokio::test(start_paused = true)]
async fn only_interrupted_work_is_answered_with_500() {
    let store = Store::memory();
    let locks = store.client();
    let _held = hold(&locks, "busy").await;
    let lock = |key| LockLayer::new(&locks, key).max_hold(LONG);
    let lose = async move |held: HeldLock| store.remove(held.key()).await;
    let hang = lose.clone();
    let hang = async move |held: HeldLock| hang(held).then(|()| pending::<()>()).await;
    let second = locks.lock(LockKey::literal("busy"));
    let app = Router::new()
        .route("/lost", on_post(hang).route_layer(lock("a")))
        .route("/strict", on_post(lose).route_layer(lock("b").strict()))
        .route("/limit", on_post(pending::<()>).route_layer(lock("c")))
        .route("/second", on_post(|| second.run(|_| async {})).route_layer(lock("d")))
        .route("/busy", on_post(async || ()).route_layer(lock("busy").wait(LONG)));

    for path in ["/lost", "/strict", "/limit"] {
        let answer = ask(&app, post(path)).await;
        assert_eq!(answer.status, 500, "{path}");
        assert!(answer.text().contains("check before trying again"), "{answer:?}");
        assert_eq!(answer.header("retry-after"), None);
    }
    for path in ["/busy", "/second"] {
        assert_eq!(ask(&app, post(path)).await.status, 423);
    }
    assert_eq!(ask(&app, grpc("/lost")).await.header("grpc-status"), Some("10"));
    let shut_down = waiters(&locks, 1).then(|()| locks.shutdown(Duration::ZERO));
    let (waiter, _) = tokio::join!(ask(&app, post("/busy")), shut_down);
    assert_eq!(waiter.status, 503);
}
