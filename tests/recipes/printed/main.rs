pub mod service;
pub mod stock;

use std::{env, error::Error, time::Duration};

use axum::{extract::State, routing::get};
use distlock::LockClient;
use tokio::signal;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init(); // The log has the reason for each 500 and 503.
    let setting = |name| env::var(name).map_err(|error| format!("{name}: {error}"));
    let url = setting("LOCKS_URL")?;
    let locks = LockClient::builder().url(url).namespace("shop-locks").connect().await?;
    locks.install_default()?; // The attribute uses this client.
    let db = sqlx::PgPool::connect(&setting("DATABASE_URL")?).await?;

    let check = async |State(locks): State<LockClient>| locks.check().await;
    let routes = stock::routes(db)
        .route("/health", get(async || "ok"))
        .route("/health/locks", get(check).with_state(locks.clone()));
    let app = service::with_layers(routes, Duration::from_secs(20));
    let listener = tokio::net::TcpListener::bind(setting("ADDRESS")?).await?;
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_shutdown()?;
    let stop = async {
        tokio::select! { _ = terminate.recv() => {}, _ = signal::ctrl_c() => {} }
    };
    let server = |closing| axum::serve(listener, app).with_graceful_shutdown(closing);
    Ok(locks.serve(stop, Duration::from_secs(25), server).await?)
}
