//! One process of the shop, which serves all recipes and controls.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::routing::{get, post};
use axum::{Json, Router};
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;
use sqlx::PgPool;
use testkit::http::{self, Answer};
use testkit::{Orders, Process, eventually, free_port, patient};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tower_http::timeout::TimeoutLayer;

use crate::billing::Billing;
use crate::controls;
use crate::printed::service::{Error, with_layers};
use crate::printed::{cache, cart, fenced, payment, redis_stock, seats, stock};
use crate::seats::undo::{self, Sends};

/// A lease, wait or timeout that outlasts any test.
pub(crate) const LONG: Duration = Duration::from_mins(10);

pub(crate) struct Instance {
    pub(crate) process: Process,
    address: SocketAddr,
}

pub(crate) struct Settings {
    pub(crate) redis: String,
    pub(crate) database: String,
    /// The URL of a Redis that keeps the stock.
    pub(crate) data: Option<String>,
    pub(crate) layers: Layers,
    pub(crate) lease: Duration,
    pub(crate) timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layers {
    AsPrinted,
    WithoutFinish,
}

/// A payment provider that keeps its books in a table, so that gates and cuts apply to it, too.
#[derive(Clone)]
pub(crate) struct Bank(pub(crate) PgPool);

impl Instance {
    pub(crate) async fn start(settings: Settings) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let orders = [
            ("address", address.to_string()),
            ("redis", settings.redis),
            ("database", settings.database),
            ("data", settings.data.unwrap_or_else(|| "none".to_owned())),
            ("layers", format!("{:?}", settings.layers)),
            ("lease", settings.lease.as_secs().to_string()),
            ("timeout", settings.timeout.as_secs().to_string()),
        ];
        let process = Process::start("instance::child", &orders);
        until("the instance listens", async || TcpStream::connect(address).await.is_ok()).await;
        Self { process, address }
    }

    /// Sends a request. Aborting the task hangs up.
    pub(crate) fn send(&self, request: Request<Body>) -> JoinHandle<hyper::Result<Answer>> {
        tokio::spawn(http::fetch(self.address, request))
    }

    /// Waits until the server has this many requests that it has neither answered nor dropped.
    pub(crate) async fn has_requests(&self, count: usize) {
        until("the server has noticed its clients", async || {
            let answer = http::fetch(self.address, http::get("/requests")).await.unwrap();
            answer.text() == count.to_string()
        })
        .await;
    }
}

/// Like `eventually`, at a pace that suits dozens of trials which ask their servers at once.
pub(crate) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    eventually(what, Duration::from_mins(1), async || {
        sleep(Duration::from_millis(25)).await;
        condition().await
    })
    .await;
}

impl payment::Provider for Bank {
    async fn charge(&self, order_id: i64, key: &str) -> Result<String, Error> {
        let charge = "INSERT INTO charges (order_id, key) VALUES ($1, $2)
            ON CONFLICT (key) DO UPDATE SET key = $2 RETURNING id::text";
        Ok(sqlx::query_scalar(charge).bind(order_id).bind(key).fetch_one(&self.0).await?)
    }
}

/// All recipes and controls. Those that are printed without a route get one here.
pub(crate) fn routes(db: PgPool, redis: Option<MultiplexedConnection>) -> Router {
    type Sale = Path<(i64, String)>;
    let status = |is_sold| if is_sold { StatusCode::OK } else { StatusCode::CONFLICT };
    let check_out = async move |State(db), Path(order_id): Path<String>, Json(cart)| {
        cart::sell(&db, &cart, &order_id).await.map(status)
    };
    let with_token = async move |State(db), Path((sku_id, order_id)): Sale| {
        fenced::sell(&db, sku_id, &order_id).await.map(status)
    };
    let mut routes = Router::new()
        .route("/checkout/{order_id}", post(check_out))
        .route("/fenced/skus/{sku_id}/buy/{order_id}", post(with_token))
        .with_state(db.clone());
    if let Some(redis) = redis {
        type Redis = State<MultiplexedConnection>;
        let buy = async move |State(mut db): Redis, Path((sku_id, order_id)): Sale| {
            redis_stock::sell(&mut db, sku_id, &order_id).await.map(status)
        };
        let control = async move |State(mut db): Redis, Path((sku_id, _)): Sale| {
            controls::sell_in_redis(&mut db, sku_id).await.map(status)
        };
        let in_redis = Router::new()
            .route("/redis/skus/{sku_id}/buy/{order_id}", post(buy))
            .route("/lock-alone/redis/skus/{sku_id}/buy/{order_id}", post(control));
        routes = routes.merge(in_redis.with_state(redis));
    }
    routes
        .merge(stock::routes(db.clone()))
        .merge(cache::routes(db.clone()))
        .merge(payment::routes(db.clone(), Bank(db.clone())))
        .merge(seat_routes(db.clone()))
        .merge(controls::routes(db))
}

/// The recipe for seats, its job's work, and its controls.
fn seat_routes(db: PgPool) -> Router {
    type Services = State<(PgPool, Billing)>;
    type Member = Path<(i64, String)>;
    let join = async |State((db, billing)): Services, Path((team, name)): Member| {
        seats::join(&db, &billing, team, &name).await
    };
    let repair = async |State((db, billing)): Services| seats::repair(db, billing).await.unwrap();
    let with_undo = async |State((db, billing)): Services, Path((team, name)): Member| {
        undo::join(&db, &billing, team, &name, Sends::Total).await
    };
    let with_signal = async |State((db, billing)): Services, Path((team, name)): Member| {
        undo::join_with_signal(&db, &billing, team, &name, Sends::Total).await
    };
    Router::new()
        .route("/teams/{team}/join/{name}", post(join))
        .route("/repair", post(repair))
        .route("/undo/teams/{team}/join/{name}", post(with_undo))
        .route("/signal/teams/{team}/join/{name}", post(with_signal))
        .with_state((db.clone(), Billing::Table(db)))
}

pub(crate) async fn redis_connection(url: Option<String>) -> Option<MultiplexedConnection> {
    let client = redis::Client::open(url?).unwrap();
    let patient =
        AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    Some(client.get_multiplexed_async_connection_with_config(&patient).await.unwrap())
}

/// A connection with the default timeouts of redis-rs. A busy machine can exceed the one for connecting.
pub(crate) async fn default_connection(url: &str) -> MultiplexedConnection {
    let (client, mut connection) = (redis::Client::open(url).unwrap(), None);
    until("Redis accepts a connection", async || {
        connection = client.get_multiplexed_async_connection().await.ok();
        connection.is_some()
    })
    .await;
    connection.unwrap()
}

/// The `main` of an instance.
#[tokio::test]
async fn child() {
    let Some(orders) = Orders::given() else { return };
    let seconds = |name| Duration::from_secs(orders.number(name));
    let locks = patient(orders.text("redis")).wait(LONG).lease(seconds("lease"));
    locks.connect().await.unwrap().install_default().unwrap();
    let db = PgPool::connect(&orders.text("database")).await.unwrap();

    let data = Some(orders.text("data")).filter(|url| url != "none");
    let routes = routes(db, redis_connection(data).await);
    let timeout = seconds("timeout");
    let app = if orders.text("layers") == format!("{:?}", Layers::AsPrinted) {
        with_layers(routes, timeout)
    } else {
        routes.layer(TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, timeout))
    };

    // Each request holds a reference for as long as the server has its future.
    let requests = Arc::new(());
    let (to_hold, to_count) = (Arc::downgrade(&requests), Arc::downgrade(&requests));
    let counted = middleware::from_fn(move |request: Request, next: Next| {
        let reference = to_hold.upgrade();
        async move {
            let _reference = reference;
            next.run(request).await
        }
    });
    let count = move || async move { (to_count.strong_count() - 1).to_string() };
    let app = app.layer(counted).route("/requests", get(count));
    axum::serve(TcpListener::bind(orders.text("address")).await.unwrap(), app).await.unwrap();
}
