//! A template whose options read a setting that changes while the service runs.

use std::sync::atomic::{AtomicU32, Ordering};

use axum::Router;
use axum::routing::post as on_post;
use distlock::layer::LockLayer;
use distlock::{LockClient, lock_template};
use http::StatusCode;

use crate::kit::{ask, post};

#[tokio::test(start_paused = true)]
async fn layer_admits_as_many_holders_as_its_template_allows_now() {
    static LIMIT: AtomicU32 = AtomicU32::new(4);
    lock_template!(EXPORT = "layer:export", max_holders = LIMIT.load(Ordering::SeqCst));
    let client = LockClient::in_memory();
    let layer = LockLayer::new(&client, EXPORT);
    let app = Router::new().route("/", on_post(|| async {}).route_layer(layer));
    let _first = client.lock(EXPORT.key()).acquire().await.unwrap();
    let _second = client.lock(EXPORT.key()).acquire().await.unwrap();

    for (limit, status) in [(4, StatusCode::OK), (2, StatusCode::LOCKED), (3, StatusCode::OK)] {
        LIMIT.store(limit, Ordering::SeqCst);

        assert_eq!(ask(&app, post("/")).await.status, status, "with a limit of {limit}");
    }
}

#[tokio::test(start_paused = true)]
async fn handler_reenters_the_template_of_its_layer_after_the_limit_fell() {
    static LIMIT: AtomicU32 = AtomicU32::new(4);
    lock_template!(EXPORT = "layer:export", max_holders = LIMIT.load(Ordering::SeqCst));
    let client = LockClient::in_memory();
    let layer = LockLayer::new(&client, EXPORT);
    let export = move || async move { client.lock(EXPORT.key()).run(async |_| "done").await };
    let app = Router::new().route("/", on_post(export).route_layer(layer));

    LIMIT.store(2, Ordering::SeqCst);

    assert_eq!(ask(&app, post("/")).await.text(), "done");
}
