use axum::{Router, extract::Path, routing::post};
use distlock::LockClient;
use distlock::layer::{FinishLayer, LockLayer};
use tokio::{signal, time::Duration};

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

    #[cfg(unix)]
    let mut stop = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut stop = signal::windows::ctrl_c()?;
    // At SIGTERM, accepted work finishes and its locks are released, within 25 seconds.
    let server = |closing| axum::serve(listener, app(&locks)).with_graceful_shutdown(closing);
    Ok(locks.serve(stop.recv(), Duration::from_secs(25), server).await?)
}
