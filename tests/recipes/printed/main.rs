pub mod service;
pub mod stock;

use std::{env, error::Error, time::Duration};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init(); // The log has the reason for each 500 and 503.
    let setting = |name| env::var(name).map_err(|error| format!("{name}: {error}"));
    let locks = distlock::LockClient::connect(&setting("LOCKS_URL")?).await?;
    locks.install_default()?; // The attribute uses this client.
    let db = sqlx::PgPool::connect(&setting("DATABASE_URL")?).await?;

    let app = service::with_layers(stock::routes(db), Duration::from_secs(30));
    let listener = tokio::net::TcpListener::bind(setting("ADDRESS")?).await?;
    Ok(axum::serve(listener, app).await?)
}
