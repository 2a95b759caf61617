//! Everything that version 0.1.7 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit 3e2caa91 differs from 53ee40a6, without
//! the hidden names that begin with `__`.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

use std::sync::LazyLock;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use axum::routing::post;
use distlock::layer::{LockLayer, Rejection};
use distlock::{LockClient, LockError, LockKey, distributed_lock};
use tower_service::Service;

static LOCKS: LazyLock<LockClient> = LazyLock::new(LockClient::in_memory);

#[distributed_lock(key = "stock:<sku_id>", client = LOCKS)]
fn sell(sku_id: u32) -> impl Future<Output = Result<u32, LockError>> + Send {
    async move { Ok(sku_id) }
}

#[tokio::test]
async fn function_returns_a_future_and_dereferences_its_client() {
    assert_eq!(sell(7).await.unwrap(), 7);
}

/// The response of `layer` while somebody else holds its key.
async fn refusal(layer: impl FnOnce(LockLayer) -> LockLayer) -> Response {
    let locks = LockClient::in_memory();
    let _held = locks.lock(LockKey::literal("sale")).acquire().await.unwrap();
    let layer = layer(LockLayer::new(&locks, "sale").wait(std::time::Duration::ZERO));
    let mut app: Router = Router::new().route("/", post(async || ())).route_layer(layer);
    app.call(Request::post("/").body(Body::empty()).unwrap()).await.unwrap()
}

#[tokio::test]
async fn busy_route_gives_the_response_of_the_program() {
    let response = refusal(|layer| layer.if_busy(|_: &Rejection| StatusCode::CONFLICT)).await;

    assert_eq!(response.status(), StatusCode::CONFLICT);
}

#[tokio::test]
async fn default_response_has_an_error_that_can_be_cloned() {
    let response = refusal(|layer| layer).await;

    let error: LockError = response.extensions().get::<LockError>().unwrap().clone();
    assert!(error.is_busy());
}
