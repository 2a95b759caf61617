use axum::{Router, extract::Path, routing::post};
use distlock::layer::{FinishLayer, LockLayer};
use distlock::{LockClient, LockError, distributed_lock};

#[distributed_lock(key = "stock:lock:<sku_id>", wait = "3s", lease = "10s")]
async fn deduct(sku_id: u64) -> Result<String, LockError> {
    Ok(format!("sold one of {sku_id}")) // Read, decide, write: one caller at a time for this SKU.
}

fn app(locks: &LockClient) -> Router {
    // The same lock on a route, taken after the request body has arrived.
    let lock = LockLayer::new(locks, "stock:lock:<sku_id as u64>").buffered();
    Router::new()
        .route("/skus/{sku_id}/buy", post(|Path(sku_id)| deduct(sku_id)))
        .route("/skus/{sku_id}/restock", post(async |items: String| items).route_layer(lock))
        .layer(FinishLayer::new()) // Locked work runs to its end, even if the client hangs up.
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = LockClient::connect("redis://127.0.0.1/").await?;
    locks.install_default()?; // The attribute uses this client.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    Ok(axum::serve(listener, app(&locks)).await?)
}
