use std::time::Duration;

use axum::{Router, extract::Path, http::StatusCode, routing::post};
use distlock::layer::{FinishLayer, LockLayer};
use tokio::signal::unix::{SignalKind, signal};
use tower_http::timeout::TimeoutLayer;

fn app(locks: &LockClient) -> Router {
    let lock = LockLayer::new(locks, "stock:lock:<sku_id>"); // The same lock on a route.
    Router::new()
        .route("/skus/{sku_id}/buy", post(|Path(sku_id)| deduct(sku_id)))
        .route("/skus/{sku_id}/restock", post(async |items: String| items).route_layer(lock))
        .layer(FinishLayer::new()) // A disconnect does not cancel `deduct` once it has its lock.
        // The timeout comes last, so it is outside `FinishLayer` and cannot cut a sale in half.
        .layer(TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, Duration::from_secs(20)))
}

async fn run(locks: &LockClient) -> Result<(), Box<dyn std::error::Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    let server = |closing| axum::serve(listener, app(locks)).with_graceful_shutdown(closing);
    // At SIGTERM, finish the running requests and release their locks, within 25 seconds.
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(locks.serve(terminate.recv(), Duration::from_secs(25), server).await?)
}
