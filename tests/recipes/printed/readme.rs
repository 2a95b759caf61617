use axum::{Router, extract::Path, routing::post};
use distlock::LockClient;
use distlock::layer::{FinishLayer, LockLayer};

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
