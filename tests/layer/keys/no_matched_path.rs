//! Places where axum names no matched path: nested services, fallbacks, plain services.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use axum::routing::post as on_post;
use distlock::layer::LockLayer;
use distlock::{HeldLock, LockClient};
use futures_util::future::join_all;
use http::{Request, StatusCode};
use tower::{Layer, Service, service_fn};

use crate::kit::{Door, ask, get, grpc, post, with_header};

/// A service that knows nothing of routes. Answers with the key that the request is locked by.
fn plain(
    door: &Door,
) -> impl Service<Request<Body>, Response = Response, Error = Infallible, Future: Send>
+ Clone
+ Send
+ Sync
+ use<> {
    let door = door.clone();
    service_fn(move |request: Request<Body>| {
        let door = door.clone();
        async move {
            door.pass().await;
            let held = HeldLock::of_request(request.extensions());
            let key = held.map_or_else(|_| "unlocked".to_owned(), |held| held.key().to_owned());
            Ok(Response::new(Body::from(key)))
        }
    })
}

fn of_tenant(uri: &str) -> Request<Body> {
    with_header(post(uri), "x-tenant", "north")
}

#[tokio::test]
async fn nested_service_is_locked_with_the_layer_inside_and_around() {
    let client = LockClient::in_memory();
    let layer = || LockLayer::new(&client, "layer:<header:x-tenant>");
    let service = || plain(&Door::open());
    let apps = [
        Router::new().nest_service("/files", layer().layer(service())),
        Router::new().nest_service("/files", service()).layer(layer()),
        Router::new().nest_service("/files", service()).route_layer(layer()),
        Router::new().nest("/files", Router::new().nest_service("/a", service()).layer(layer())),
        Router::new()
            .nest_service("/files", Router::new().fallback_service(service()).layer(layer())),
        Router::new().route_service("/files/{*path}", layer().layer(service())),
    ];
    for (number, app) in apps.iter().enumerate() {
        let answer = ask(app, of_tenant("/files/a/b")).await;
        assert_eq!(answer.text(), "layer:north", "app {number}");
    }
}

#[tokio::test]
async fn parameters_of_the_prefix_are_known_in_a_nested_service() {
    let client = LockClient::in_memory();
    let layer = || LockLayer::new(&client, "layer:<sku_id as u64>");
    let service = || plain(&Door::open());
    let apps = [
        Router::new().nest_service("/skus/{sku_id}", layer().layer(service())),
        Router::new().nest_service("/skus/{sku_id}", service()).layer(layer()),
    ];
    for app in &apps {
        assert_eq!(ask(app, post("/skus/07/photos")).await.text(), "layer:7");
    }
}

#[tokio::test]
async fn nested_service_without_the_parameter_does_not_run_and_says_how_to_mount_the_layer() {
    let client = LockClient::in_memory();
    let door = Door::open();
    let layer = || LockLayer::new(&client, "layer:<sku_id as u64>");
    let apps = [
        Router::new().nest_service("/skus", layer().layer(plain(&door))),
        Router::new().nest_service("/skus", plain(&door)).layer(layer()),
    ];
    for app in &apps {
        let answer = ask(app, post("/skus/7")).await;
        assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(answer.text().contains("MethodRouter::route_layer"), "{}", answer.text());
        let answer = ask(app, grpc("/skus/7")).await;
        assert_eq!(answer.header("grpc-status"), Some("13"));
        assert!(answer.header("grpc-message").unwrap().contains("MethodRouter::route_layer"));
    }
    assert_eq!(door.entered(), 0);
}

#[tokio::test]
async fn get_of_an_unknown_path_goes_to_the_fallback_without_a_lock() {
    let client = LockClient::in_memory();
    let layer = || LockLayer::new(&client, "layer:<sku_id as u64>");
    let skus = || Router::new().route("/skus/{sku_id}", on_post(|| async {}));
    let missing = || async { (StatusCode::NOT_FOUND, "no such page") };
    let apps = [
        skus().fallback(missing).layer(layer()),
        Router::new().nest("/shop", skus().fallback(missing).layer(layer())),
        Router::new().nest("/shop", skus()).fallback(missing).layer(layer()),
    ];
    for (number, app) in apps.iter().enumerate() {
        let answer = ask(app, get("/shop/unknown")).await;
        assert_eq!(
            (answer.status, answer.text()),
            (StatusCode::NOT_FOUND, "no such page"),
            "{number}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn wrapped_router_in_fallback_service_loses_no_update() {
    let balance_after_five_credits = async |layer: LockLayer| {
        let balance = Arc::new(AtomicU64::new(0));
        let account = Arc::clone(&balance);
        let credit = move || async move {
            let before = account.load(SeqCst);
            tokio::time::sleep(Duration::from_millis(10)).await;
            account.store(before + 1, SeqCst);
        };
        let wrapped = layer.layer(Router::new().route("/credit", on_post(credit)));
        let app = Router::new().fallback_service(wrapped);
        join_all((0..5).map(|_| ask(&app, of_tenant("/credit")))).await;
        balance.load(SeqCst)
    };
    let layer = LockLayer::new(&LockClient::in_memory(), "layer:<header:x-tenant>");

    assert_eq!(balance_after_five_credits(layer.clone()).await, 5);
    assert_eq!(balance_after_five_credits(layer.lock_unmatched()).await, 5);
}

#[tokio::test]
async fn path_stays_the_one_that_the_first_router_saw() {
    let layer = LockLayer::new(&LockClient::in_memory(), "layer:<path>");
    let inner = Router::new().route_service("/inner", layer.layer(plain(&Door::open())));
    let dispatch = service_fn(move |mut request: Request<Body>| {
        *request.uri_mut() = http::Uri::from_static("/inner");
        inner.clone().call(request)
    });
    let app = Router::new().route_service("/batch", dispatch);

    assert_eq!(ask(&app, post("/batch")).await.text(), "layer:%2Fbatch");
}

#[tokio::test]
async fn plain_service_outside_of_a_router_is_locked() {
    let client = LockClient::in_memory();
    let service = LockLayer::new(&client, "layer:<header:x-tenant>").layer(plain(&Door::open()));

    assert_eq!(ask(&service, of_tenant("/any")).await.text(), "layer:north");
}
