//! A locked route: two instances of a shop sell from one stock, and each item is sold once.
//!
//! ```sh
//! REDIS_URL=redis://127.0.0.1/ PORT=3000 cargo run --features web --example axum_stock
//! REDIS_URL=redis://127.0.0.1/ PORT=3001 cargo run --features web --example axum_stock
//! ```
//!
//! Without `REDIS_URL` the locks are in memory, which is enough for one instance. The stock is a SQLite
//! file (`STOCK_FILE`, else `distlock-stock.sqlite` in the temporary folder) of 100 items each.
//!
//! ```text
//! $ curl -X POST localhost:3000/skus/7/deduct
//! sold: 99 left, under stock:lock:7
//! $ curl -X POST localhost:3001/skus/007/deduct
//! sold: 98 left, under stock:lock:007
//! $ curl -X POST 'localhost:3000/skus/7/deduct?work_ms=9000' &
//! $ curl -i -X POST localhost:3001/skus/7/deduct
//! HTTP/1.1 423 Locked
//! content-type: application/problem+json
//! retry-after: 7
//!
//! {"type":"urn:distlock:busy","title":"Busy","status":423,"detail":"This resource is in use, or was used too recently. Nothing was done; try again later.","reason":"no-conflicting-lock"}
//! $ curl localhost:3000/skus/7
//! 97
//! $ curl -i -X POST localhost:3000/skus/seven/deduct
//! HTTP/1.1 400 Bad Request
//! ```
//!
//! The example prints the address of a page that shows who holds which lock.
//!
//! If you kill the instance that holds the lock (`kill -9`), the other one sells once the lease
//! expires. If you stop it with `kill` or Ctrl-C, it finishes its sales. A handler that is stuck
//! is dropped after nine seconds, and its lock is free a moment later.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use distlock::layer::LockLayer;
use distlock::page::LocksPage;
use distlock::{HeldLock, LockClient, LockError, distributed_lock};
use rusqlite::{Connection, OptionalExtension};
use tokio::net::TcpListener;
use tokio::signal;

/// All routes of the shop.
fn app(locks: &LockClient, shop: Shop) -> Router {
    let lock = LockLayer::new(locks, "stock:lock:<sku_id>")
        .wait(Duration::from_secs(2))
        .lease(Duration::from_secs(9))
        // About half a second of sales. Further buyers get 429 immediately, and do not pile up.
        .max_waiters(50);
    let page = LocksPage::behind_authorisation(locks).allow_unlock();
    let for_operators =
        Router::new().nest_service("/admin/locks", page).layer(from_fn(only_operators));
    Router::new()
        .merge(for_operators)
        .route("/skus/{sku_id}", get(count))
        // On the method, so that neither an unknown path nor a wrong method asks for the lock.
        .route("/skus/{sku_id}/deduct", post(deduct).route_layer(lock))
        .with_state(shop)
}

/// Checks a demo password. A real service would use its own authentication.
async fn only_operators(request: Request, next: Next) -> Response {
    // "operator:demo" in Base64.
    if request.headers().get(AUTHORIZATION).is_some_and(|it| it == "Basic b3BlcmF0b3I6ZGVtbw==") {
        return next.run(request).await;
    }
    (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Basic")]).into_response()
}

/// Sells one item. The `HeldLock` argument keeps the handler from running without the layer.
async fn deduct(
    State(shop): State<Shop>,
    Path(sku_id): Path<u64>,
    Query(Work { work_ms }): Query<Work>,
    lock: HeldLock,
) -> Result<Response, ShopError> {
    Ok(match shop.sell(sku_id, Duration::from_millis(work_ms)).await? {
        Some(left) => format!("sold: {left} left, under {}\n", lock.key()).into_response(),
        None => (StatusCode::CONFLICT, "sold out\n").into_response(),
    })
}

/// Reading the count needs no lock.
async fn count(State(shop): State<Shop>, Path(sku_id): Path<u64>) -> Result<String, ShopError> {
    Ok(format!("{}\n", shop.items(sku_id)?))
}

#[derive(serde::Deserialize)]
struct Work {
    #[serde(default = "moment")]
    work_ms: u64,
}

fn moment() -> u64 {
    5
}

/// The table of items that all instances share.
#[derive(Clone)]
struct Shop {
    file: PathBuf,
    locks: LockClient,
}

impl Shop {
    fn open(file: PathBuf, locks: &LockClient) -> rusqlite::Result<Self> {
        let shop = Self { file, locks: locks.clone() };
        shop.connect()?.execute_batch(
            "CREATE TABLE IF NOT EXISTS stock (sku_id INTEGER PRIMARY KEY, items INTEGER NOT NULL)",
        )?;
        Ok(shop)
    }

    fn connect(&self) -> rusqlite::Result<Connection> {
        let connection = Connection::open(&self.file)?;
        connection.busy_timeout(Duration::from_secs(5))?;
        Ok(connection)
    }

    fn items(&self, sku_id: u64) -> rusqlite::Result<u64> {
        let connection = self.connect()?;
        let items = connection
            .query_row("SELECT items FROM stock WHERE sku_id = ?", [sku_id], |row| row.get(0))
            .optional()?;
        Ok(items.unwrap_or(100))
    }

    /// Read, decide, pay, write. The attribute uses the route's key, so a call from the handler
    /// enters the route's lock. Called from elsewhere, the function takes the lock itself.
    #[distributed_lock(key = "stock:lock:<sku_id>", client = self.locks)]
    async fn sell(&self, sku_id: u64, work: Duration) -> Result<Option<u64>, ShopError> {
        let items = self.items(sku_id)?;
        tokio::time::sleep(work).await;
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
}

/// A handler's errors. A `LockError` provides its own response.
enum ShopError {
    /// Another holder changed the stock during the sale. Nothing was sold, so the buyer may try again.
    Changed,
    Lock(LockError),
    Stock(rusqlite::Error),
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

impl IntoResponse for ShopError {
    fn into_response(self) -> Response {
        match self {
            Self::Changed => {
                (StatusCode::SERVICE_UNAVAILABLE, "the stock has changed: try again\n")
                    .into_response()
            }
            Self::Lock(error) => error.into_response(),
            Self::Stock(error) => {
                (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response()
            }
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = env::var("REDIS_URL").unwrap_or_else(|_| "memory:".to_owned());
    let port: u16 = env::var("PORT").map_or(Ok(3000), |port| port.parse())?;
    let file = env::var_os("STOCK_FILE")
        .map_or_else(|| env::temp_dir().join("distlock-stock.sqlite"), PathBuf::from);

    let locks = LockClient::connect(&url).await?;
    let shop = Shop::open(file, &locks)?;
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    let address = listener.local_addr()?;
    println!("to sell an item: curl -X POST http://{address}/skus/7/deduct");
    println!("who holds which lock: http://operator:demo@{address}/admin/locks");
    println!("listening on http://{address}");
    let app = app(&locks, shop);
    let server = |closing| axum::serve(listener, app).with_graceful_shutdown(closing);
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
