use axum::{Router, extract::Path, http::StatusCode, routing::post};
use distlock::layer::{FinishLayer, LockLayer};

fn app(locks: &LockClient) -> Router {
    // The same lock on a route.
    let lock = LockLayer::new(locks, "stock:lock:<sku_id>")
        .if_busy(|_| (StatusCode::CONFLICT, "System busy, please retry"));
    Router::new()
        .route("/skus/{sku_id}/buy", post(|Path(sku_id)| deduct(sku_id)))
        .route("/skus/{sku_id}/restock", post(async |items: String| items).route_layer(lock))
        .layer(FinishLayer::new()) // A disconnect does not cancel `deduct` once it has its lock.
}
