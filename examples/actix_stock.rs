//! The attribute in a service on actix-web: instances of a shop sell from one stock, and each item is
//! sold once.
//!
//! ```sh
//! REDIS_URL=redis://127.0.0.1/ PORT=3000 cargo run --features actix --example actix_stock
//! REDIS_URL=redis://127.0.0.1/ PORT=3001 cargo run --features actix --example actix_stock
//! ```
//!
//! Without `REDIS_URL` the locks are in memory, which is enough for one instance. The stock is a SQLite
//! file (`STOCK_FILE`, else `distlock-stock.sqlite` in the temporary folder) of 100 items each. A sale
//! takes `WORK_MS` milliseconds.
//!
//! ```text
//! $ curl -X POST localhost:3000/skus/7/deduct
//! sold: 99 left
//! $ curl -X POST localhost:3001/skus/7/deduct
//! sold: 98 left
//! $ curl localhost:3000/ready
//! ready
//! ```

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, fmt};

use actix_web::http::StatusCode;
use actix_web::web::{Data, Path, get, post};
use actix_web::{App, HttpResponse, HttpServer, ResponseError};
use distlock::{LockClient, LockError, distributed_lock};
use rusqlite::{Connection, OptionalExtension};
use tokio::signal;

async fn deduct(shop: Data<Shop>, sku_id: Path<u64>) -> Result<HttpResponse, ShopError> {
    // `finish` lets a sale that has begun run to its end, even if actix drops the handler.
    let sold = distlock::tasks::finish(async move { shop.sell(*sku_id).await }).await?;
    Ok(match sold {
        Some(left) => HttpResponse::Ok().body(format!("sold: {left} left\n")),
        None => HttpResponse::Conflict().body("sold out\n"),
    })
}

async fn ready(shop: Data<Shop>) -> Result<&'static str, ShopError> {
    shop.locks.check().await?;
    Ok("ready\n")
}

struct Shop {
    file: PathBuf,
    locks: LockClient,
    work: Duration,
}

impl Shop {
    /// Read, decide, pay, write. Buyers beyond `max_waiters` get 429 immediately.
    #[distributed_lock(
        key = "stock:lock:<sku_id>", wait = "3s", lease = "10s", max_waiters = 50,
        client = self.locks,
    )]
    async fn sell(&self, sku_id: u64) -> Result<Option<u64>, ShopError> {
        let read = "SELECT items FROM stock WHERE sku_id = ?";
        let items: Option<u64> =
            self.connect()?.query_row(read, [sku_id], |row| row.get(0)).optional()?;
        let items = items.unwrap_or(100);
        tokio::time::sleep(self.work).await;
        let Some(left) = items.checked_sub(1) else { return Ok(None) };
        // A lock can be lost unnoticed, so write only if the stock is still what was read.
        let write = "INSERT INTO stock (sku_id, items) VALUES (?1, ?2)
                     ON CONFLICT (sku_id) DO UPDATE SET items = ?2 WHERE items = ?3";
        let written = self.connect()?.execute(write, [sku_id, left, items])?;
        if written == 0 {
            return Err(ShopError::Changed);
        }
        Ok(Some(left))
    }

    fn connect(&self) -> rusqlite::Result<Connection> {
        Connection::open(&self.file)
    }
}

#[derive(Debug)]
enum ShopError {
    /// Another holder changed the stock during the sale. Nothing was sold, so the buyer may try again.
    Changed,
    Lock(LockError),
    Stock(rusqlite::Error),
}

impl ResponseError for ShopError {
    fn status_code(&self) -> StatusCode {
        let status = match self {
            Self::Changed => 503,
            Self::Lock(error) => error.http_status(),
            Self::Stock(_) => 500,
        };
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// The error's text names keys and machines, so it goes to the log and not to the client.
    fn error_response(&self) -> HttpResponse {
        eprintln!("{self}");
        HttpResponse::build(self.status_code()).body(format!("{}\n", self.status_code()))
    }
}

impl fmt::Display for ShopError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed => f.write_str("the stock changed during a sale"),
            Self::Lock(error) => error.fmt(f),
            Self::Stock(error) => error.fmt(f),
        }
    }
}

impl From<LockError> for ShopError {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl From<rusqlite::Error> for ShopError {
    fn from(error: rusqlite::Error) -> Self {
        Self::Stock(error)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = env::var("REDIS_URL").unwrap_or_else(|_| "memory:".to_owned());
    let port: u16 = env::var("PORT").map_or(Ok(3000), |port| port.parse())?;
    let work = Duration::from_millis(env::var("WORK_MS").map_or(Ok(5), |ms| ms.parse())?);
    let file = env::var_os("STOCK_FILE")
        .map_or_else(|| env::temp_dir().join("distlock-stock.sqlite"), PathBuf::from);

    // One client for all workers of actix, though each has a runtime of its own.
    let locks = LockClient::connect(&url).await?;
    let shop = Data::new(Shop { file, locks: locks.clone(), work });
    shop.connect()?.execute_batch(
        "CREATE TABLE IF NOT EXISTS stock (sku_id INTEGER PRIMARY KEY, items INTEGER NOT NULL)",
    )?;
    let app = move || {
        App::new()
            .app_data(shop.clone())
            .route("/skus/{sku_id}/deduct", post().to(deduct))
            .route("/ready", get().to(ready))
    };
    let server = HttpServer::new(app).bind(("127.0.0.1", port))?;
    println!("listening on http://{}", server.addrs()[0]);
    let server = |closing| server.shutdown_signal(closing).run();
    Ok(locks.serve(stop_signal()?, Duration::from_secs(10), server).await?)
}

/// Completes at SIGTERM, which Kubernetes, Docker and systemd send, or at Ctrl-C.
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_shutdown()?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = signal::ctrl_c() => {}
        }
    })
}
