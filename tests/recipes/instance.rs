//! One process of the shop, which serves all recipes and controls.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::routing::get;
use sqlx::PgPool;
use testkit::http::{self, Answer};
use testkit::{Orders, Process, eventually, free_port, patient};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tower_http::timeout::TimeoutLayer;

use crate::controls;
use crate::printed::service::{Error, with_layers};
use crate::printed::{cache, cart, payment, stock};

/// A lease, wait or timeout that outlasts any test.
pub(crate) const LONG: Duration = Duration::from_secs(600);

pub(crate) struct Instance {
    pub(crate) process: Process,
    address: SocketAddr,
}

pub(crate) struct Settings {
    pub(crate) redis: String,
    pub(crate) database: String,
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
    eventually(what, Duration::from_secs(60), async || {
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

/// The `main` of an instance.
#[tokio::test]
async fn child() {
    let Some(orders) = Orders::given() else { return };
    let seconds = |name| Duration::from_secs(orders.number(name));
    let locks = patient(orders.text("redis")).wait(LONG).lease(seconds("lease"));
    locks.connect().await.unwrap().install_default().unwrap();
    let db = PgPool::connect(&orders.text("database")).await.unwrap();

    let routes = stock::routes(db.clone())
        .merge(cart::routes(db.clone()))
        .merge(cache::routes(db.clone()))
        .merge(payment::routes(db.clone(), Bank(db.clone())))
        .merge(controls::routes(db));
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
