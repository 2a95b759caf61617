//! The request's own deadline cuts the wait.

use std::time::Duration;

use axum::Router;
use axum::routing::post as on_post;
use distlock::layer::{Deadline, FinishLayer, LockLayer};
use http::StatusCode;
use testkit::{CommandLog, RedisServer, on_basic_stores, unique_key};
use tokio::time::{Instant, sleep};

use crate::grpc::calls::{reason, retry_delay};
use crate::kit::{ANSWERED, Door, LONG, ask, connected, grpc, hold, post, slack, with_header};

fn app(layer: LockLayer, door: &Door) -> Router {
    let door = door.clone();
    let handler = move || async move { door.pass().await };
    Router::new().route("/", on_post(handler).route_layer(layer))
}

on_basic_stores! {
    async fn grpc_timeout_cuts_the_wait(store: Store) {
        let key = unique_key("layer");
        let door = Door::open();
        let app = app(LockLayer::new(&connected(&store).await, key.clone()).wait(LONG), &door);
        let _held = hold(&store.client(), &key).await;

        let begun = Instant::now();
        let answer = ask(&app, with_header(grpc("/"), "grpc-timeout", "1500m")).await;
        let waited = begun.elapsed();

        assert_eq!(answer.header("grpc-status"), Some("4"));
        let status = tonic::Status::from_header_map(&answer.headers).unwrap();
        assert_eq!((reason(&status).as_str(), retry_delay(&status)), ("DEADLINE", None));
        assert!(waited >= Duration::from_millis(1_450), "{waited:?}");
        // The wait ends early enough for the response to travel back. Exact if time is paused.
        assert!(waited < Duration::from_millis(1_490) + slack(&store), "{waited:?}");
        assert_eq!(door.entered(), 0);
    }
}

on_basic_stores! {
    async fn deadline_of_a_middleware_cuts_the_wait(store: Store) {
        let key = unique_key("layer");
        let app = app(LockLayer::new(&connected(&store).await, key.clone()).wait(LONG), &Door::open());
        let _held = hold(&store.client(), &key).await;

        let mut request = post("/");
        request.extensions_mut().insert(Deadline::after(Duration::from_millis(1_500)));
        let begun = Instant::now();
        let answer = ask(&app, request).await;

        assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(answer.text().contains("urn:distlock:deadline"), "{}", answer.text());
        assert_eq!(answer.header("retry-after"), None);
        assert!(begun.elapsed() < Duration::from_millis(1_500) + slack(&store));
    }
}

on_basic_stores! {
    async fn nearest_deadline_counts_and_a_far_one_changes_nothing(store: Store) {
        let key = unique_key("layer");
        let layer = LockLayer::new(&connected(&store).await, key.clone()).wait(ANSWERED);
        let unhurried = app(layer.clone().wait(LONG), &Door::open());
        let app = app(layer, &Door::open());
        let _held = hold(&store.client(), &key).await;

        let mut far = with_header(grpc("/"), "grpc-timeout", "1H");
        far.extensions_mut().insert(Deadline::after(Duration::MAX));
        assert_eq!(ask(&app, far).await.header("grpc-status"), Some("10"));
        let mut near = with_header(grpc("/"), "grpc-timeout", "1H");
        // The store must answer before the deadline, or it counts as unavailable.
        near.extensions_mut().insert(Deadline::after(Duration::from_millis(1_500)));
        assert_eq!(ask(&unhurried, near).await.header("grpc-status"), Some("4"));
        // `grpc-timeout` sets no deadline on a request that is not gRPC.
        let plain = with_header(post("/"), "grpc-timeout", "1n");
        assert_eq!(ask(&app, plain).await.status, StatusCode::LOCKED);
        let garbled = with_header(grpc("/"), "grpc-timeout", "soon");
        assert_eq!(ask(&app, garbled).await.header("grpc-status"), Some("10"));
    }
}

#[tokio::test]
async fn request_whose_deadline_has_passed_is_not_worth_a_command() {
    let server = RedisServer::start();
    let client = distlock::LockClient::connect(&server.url()).await.unwrap();
    let log = CommandLog::start(&server);
    let app = app(LockLayer::new(&client, "layer"), &Door::open());
    let mark = log.mark();

    let mut request = post("/");
    request.extensions_mut().insert(Deadline::at(std::time::Instant::now()));
    let answer = ask(&app, request).await;

    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(log.since(mark), [""; 0]);
}

on_basic_stores! {
    async fn deadline_does_not_end_a_handler_that_has_begun(store: Store) {
        let door = Door::closed();
        let app = app(LockLayer::new(&connected(&store).await, unique_key("layer")), &door);
        let mut request = post("/");
        request.extensions_mut().insert(Deadline::after(2 * ANSWERED));
        let asked = tokio::spawn(async move { ask(&app, request).await });
        door.wait_for_entry(1).await;
        sleep(2 * ANSWERED).await;

        door.let_in(1);

        assert_eq!(asked.await.unwrap().status, StatusCode::OK);
    }
}

#[tokio::test(start_paused = true)]
async fn longer_wait_is_not_advised_if_the_deadline_came_first() {
    let client = distlock::LockClient::in_memory();
    let _held = hold(&client, "layer").await;
    let layer = LockLayer::new(&client, "layer").wait(Duration::from_secs(2));
    let layer = layer.on_rejected(|rejection| http::Response::new(rejection.error().to_string()));
    let app = app(layer, &Door::open());

    for (deadline, would_help) in [(1, false), (3, true)] {
        let mut request = post("/");
        request.extensions_mut().insert(Deadline::after(Duration::from_secs(deadline)));
        let answer = ask(&app, request).await;

        assert_eq!(answer.text().contains("raise `wait`"), would_help, "{}", answer.text());
    }
}

#[tokio::test(start_paused = true)]
async fn two_layers_share_one_grpc_timeout() {
    for (inner_is_free_after, status, entered) in [(900, None, 1), (1_400, Some("4"), 0)] {
        let (client, door) = (distlock::LockClient::in_memory(), Door::open());
        let app = app(LockLayer::new(&client, "inner"), &door)
            .route_layer(LockLayer::new(&client, "outer"))
            .layer(FinishLayer::new());
        for (key, millis) in [("outer", 700), ("inner", inner_is_free_after)] {
            let held = hold(&client, key).await;
            tokio::spawn(async move {
                sleep(Duration::from_millis(millis)).await;
                drop(held);
            });
        }

        let begun = Instant::now();
        let answer = ask(&app, with_header(grpc("/"), "grpc-timeout", "1S")).await;

        assert_eq!((answer.header("grpc-status"), door.entered()), (status, entered));
        assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    }
}
