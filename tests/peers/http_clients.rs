//! Counts the sales of one POST that loses its lock, from HTTP clients with their default settings.
//!
//! Each HTTP client sends another request first, because some retry only on a reused connection.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::post;
use distlock::layer::{Hold, LockLayer};
use distlock::{HeldLock, LockClient, distributed_lock};
use futures_util::{FutureExt, stream};
use testkit::{RedisServer, patient};
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;
use tower_http::compression::CompressionLayer;

use crate::program::{Program, java};
use crate::shop::PATIENCE;

#[tokio::test]
#[ignore = "needs ./tests/peers/run"]
async fn interrupted_handler_sells_once() {
    for client in CLIENTS {
        for path in REJECTED {
            let outcome = buy(client, path).await;
            assert_eq!(outcome, (1, "500".into()), "{client:?} {path}");
        }
    }
}

#[tokio::test]
#[ignore = "needs ./tests/peers/run"]
async fn streamed_response_sells_once_and_fails() {
    for client in CLIENTS {
        for path in ["/stream", "/compressed"] {
            let outcome = buy(client, path).await;
            assert_eq!(outcome, (1, "failed".into()), "{client:?} {path}");
        }
    }
}

/// The routes that lose their lock in the handler, and so answer with a rejection.
const REJECTED: [&str; 3] = ["/attribute", "/layer", "/until-body-end"];

/// Has `client` buy once from a new shop. Returns the number of sales, and what the buyer saw.
async fn buy(client: Client, path: &'static str) -> (usize, String) {
    let redis = RedisServer::start();
    let locks = patient(redis.url()).wait(PATIENCE).lease(PATIENCE).connect().await.unwrap();
    let shop = Arc::new(Shop { redis, locks, visitor: Mutex::default(), sales: Mutex::default() });
    let app = routes(&shop).into_make_service_with_connect_info::<SocketAddr>();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async { axum::serve(listener, app).await });

    let seen = spawn_blocking(move || client.visit_and_post(address, path)).await.unwrap();

    let sales = shop.sales.lock().unwrap();
    assert_eq!(Some(sales[0]), *shop.visitor.lock().unwrap(), "{client:?} reuses its connection");
    (sales.len(), seen)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Client {
    Apache,
    Curl,
    OkHttp,
}

const CLIENTS: [Client; 3] = [Client::Apache, Client::Curl, Client::OkHttp];

impl Client {
    /// Returns the status of the POST to `path`, or `failed` if no whole response arrived.
    fn visit_and_post(self, address: SocketAddr, path: &str) -> String {
        let [visit, url] = ["/visit", path].map(|path| format!("http://{address}{path}"));
        if self != Self::Curl {
            let mut program = Program::start(java("DISTLOCK_PEERS_HTTP"));
            assert_eq!(program.ask("buyer", &format!("{self:?} {visit}")), "200");
            return program.ask("buyer", &format!("{self:?} {url}"));
        }
        let mut curl = Command::new("curl");
        // Without the developer's own configuration file and proxy.
        curl.args(["--disable", "--noproxy", "*"]);
        curl.args(["--data", "order", "--write-out", "\n%{http_code}", &visit, &url]);
        // The Java clients ask for compression by default.
        let output = curl.args((path == "/compressed").then_some("--compressed")).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        if output.status.success() { printed.lines().last().unwrap() } else { "failed" }.to_owned()
    }
}

/// Records the connection of each request, by its remote address.
struct Shop {
    redis: RedisServer,
    locks: LockClient,
    visitor: Mutex<Option<SocketAddr>>,
    sales: Mutex<Vec<SocketAddr>>,
}

type Buyer = ConnectInfo<SocketAddr>;

impl Shop {
    /// Sells one item. Only the first sale then loses its lock, so a retry would succeed.
    async fn sell(&self, buyer: Buyer, held: &HeldLock) {
        self.sales.lock().unwrap().push(buyer.0);
        if self.sales.lock().unwrap().len() == 1 {
            self.redis.run::<()>(&["DEL", held.key()]);
            held.extend(PATIENCE).await.expect_err("the renewal finds the loss");
        }
    }
}

fn routes(shop: &Arc<Shop>) -> Router {
    let lock = LockLayer::new(&shop.locks, "stock");
    let until_body_end = lock.clone().hold(Hold::UntilBodyEnd);
    let streamed = post(sell_in_a_stream).route_layer(until_body_end.clone());
    let visit = async |shop: State<Arc<Shop>>, buyer: Buyer, _order: String| {
        *shop.visitor.lock().unwrap() = Some(buyer.0);
    };
    Router::new()
        .route("/visit", post(visit))
        .route("/attribute", post(sell_with_attribute))
        .route("/layer", post(sell).route_layer(lock))
        .route("/until-body-end", post(sell).route_layer(until_body_end))
        .route("/stream", streamed.clone())
        .route("/compressed", streamed.layer(CompressionLayer::new()))
        .with_state(Arc::clone(shop))
}

#[distributed_lock(key = "stock", client = shop.locks, guard = held)]
async fn sell_with_attribute(
    shop: State<Arc<Shop>>,
    buyer: Buyer,
    order: String,
) -> Result<String, distlock::LockError> {
    Ok(sell(shop, buyer, held.clone(), order).await)
}

async fn sell(shop: State<Arc<Shop>>, buyer: Buyer, held: HeldLock, order: String) -> String {
    shop.sell(buyer, &held).await;
    if held.is_lost() { pending().await } else { order }
}

/// Loses the lock as soon as the server polls the response's body.
async fn sell_in_a_stream(
    shop: State<Arc<Shop>>,
    buyer: Buyer,
    held: HeldLock,
    order: String,
) -> Body {
    Body::from_stream(stream::once(sell(shop, buyer, held, order).map(io::Result::Ok)))
}
