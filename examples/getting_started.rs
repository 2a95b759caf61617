//! The service of the walk-through in `runtime/docs/getting-started.md`, which shows what to try with
//! it. Start Redis, and then two instances:
//!
//! ```sh
//! PORT=3001 cargo run --features web --example getting_started
//! PORT=3002 cargo run --features web --example getting_started
//! ```

use std::time::Duration;
use std::{env, process};

use axum::routing::{delete, post};
use axum::{Router, extract::Path};
use distlock::layer::{FinishLayer, LockLayer};
use distlock::{LockClient, LockError, distributed_lock};
use tokio::signal;

// One caller at a time for each report, across all instances. The others wait for up to 15 seconds.
#[distributed_lock(key = "report:<id>", wait = "15s")]
async fn write_report(id: u64) -> Result<String, LockError> {
    tokio::time::sleep(Duration::from_secs(5)).await; // Your work goes here.
    Ok(format!("process {} wrote report {id}\n", process::id()))
}

fn app(locks: &LockClient) -> Router {
    // The same lock on a route. Here a request does not wait.
    let lock = LockLayer::new(locks, "report:<id>").wait(Duration::ZERO);
    Router::new()
        .route("/reports/{id}", post(|Path(id)| write_report(id)))
        .route("/reports/{id}", delete(async || "deleted\n").route_layer(lock))
        .layer(FinishLayer::new()) // A disconnect does not cancel `write_report` once it has its lock.
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = env::var("REDIS_URL").unwrap_or_else(|_| "redis://127.0.0.1/".to_owned());
    let locks = LockClient::connect(&url).await?;
    locks.install_default()?; // The attribute uses this client.

    let port = env::var("PORT").map_or(Ok(3000), |port| port.parse())?;
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port)).await?;
    println!("listening on http://{}", listener.local_addr()?);

    // At SIGTERM or Ctrl-C, finish the running requests and exit, within 25 seconds.
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_shutdown()?;
    let stop = async {
        tokio::select! { _ = terminate.recv() => {}, _ = signal::ctrl_c() => {} }
    };
    let server = |closing| axum::serve(listener, app(&locks)).with_graceful_shutdown(closing);
    Ok(locks.serve(stop, Duration::from_secs(25), server).await?)
}
