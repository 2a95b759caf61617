//! The attribute on an axum handler, and the layer on a router.

use std::net::SocketAddr;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, Query, Request, State};
use axum::middleware::map_request;
use axum::routing::{get, post};
use distlock::layer::LockLayer;
use distlock::{LockError, distributed_lock};
use futures_util::future::join_all;
use serde::Deserialize;
use testkit::http;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tower::Layer;

use super::buyers::{
    Order, Orders, Outcome, assert_all_served, assert_served_unless_left, leave, rush,
};
use super::shop::{Instance, LIMIT, SKUS, Shop};

#[tokio::test]
async fn attribute_does_not_oversell_when_buyers_hang_up() {
    #[distributed_lock(key = "stock:<sku_id>", client = shop.locks)]
    async fn buy(
        State(shop): State<Instance>,
        Path((sku_id, buyer)): Path<(u64, u64)>,
    ) -> Result<(), LockError> {
        shop.sell(sku_id, buyer).await;
        Ok(())
    }
    let site = Site::open(|shop| Router::new().route(BUY, post(buy)).with_state(shop)).await;

    assert_served_unless_left(&site.rush_with_hang_ups().await);
}

#[tokio::test]
async fn layer_does_not_oversell_when_buyers_hang_up() {
    let site = Site::open(with_layer).await;

    assert_served_unless_left(&site.rush_with_hang_ups().await);
}

#[tokio::test]
async fn layer_does_not_oversell_when_buyers_pad_their_ids() {
    let site = Site::open(with_layer).await;
    let padded = async |order: Order| site.buy_as(order, order.digits).await;
    let either = async |order: Order| site.buy_as(order, order.digits - 1).await;

    assert_all_served(&rush(&site.shop, padded, either).await);
}

#[tokio::test]
async fn layer_locks_a_fallback_handler() {
    let site = Site::open(|shop| {
        let lock = LockLayer::new(&shop.locks, "stock:<query:sku_id>");
        Router::new().route("/", get("open")).fallback(buy_by_query).layer(lock).with_state(shop)
    });

    assert_all_served(&site.await.rush().await);
}

#[tokio::test]
async fn layer_refuses_a_sale_by_a_fallback_handler_that_has_no_key() {
    let site = Site::open(|shop| {
        let lock = LockLayer::new(&shop.locks, "stock:<sku_id>");
        let routes = Router::new().route("/v2/{sku_id}/{buyer}", post(buy));
        routes.fallback(buy_by_query).layer(lock).with_state(shop)
    });
    let site = site.await;

    let outcomes = site.rush().await;

    assert!(outcomes.iter().all(|it| *it == Outcome::NotFound), "{outcomes:?}");
    assert_eq!(site.shop.database.number("SELECT count(*) FROM tickets").await, 0);
}

#[tokio::test]
async fn layer_locks_a_router_that_it_wraps_under_fallback_service() {
    let site = Site::open(|shop| {
        let lock = LockLayer::new(&shop.locks, "stock:<query:sku_id>");
        Router::new().fallback_service(lock.layer(unlocked(shop)))
    });

    assert_all_served(&site.await.rush().await);
}

#[tokio::test]
async fn layer_locks_the_fallback_service_of_its_router() {
    let site = Site::open(|shop| {
        let lock = LockLayer::new(&shop.locks, "stock:<query:sku_id>");
        Router::new().fallback_service(unlocked(shop)).layer(lock)
    });

    assert_all_served(&site.await.rush().await);
}

#[tokio::test]
async fn stalled_upload_keeps_no_other_buyer_from_the_stock() {
    let arrivals = watch::Sender::new(0);
    let site = Site::open(|shop| {
        let arrivals = arrivals.clone();
        with_layer(shop).layer(map_request(move |request: Request| {
            arrivals.send_modify(|count| *count += 1);
            async { request }
        }))
    });
    let site = site.await;
    let mut orders: Vec<_> = SKUS.map(Orders::of).collect();
    let _uploads = join_all(orders.iter_mut().map(|orders| site.stall(orders.draw()))).await;
    let mut arrivals = arrivals.subscribe();
    timeout(LIMIT, arrivals.wait_for(|count| *count == orders.len())).await.unwrap().unwrap();

    // One buyer after the other, so that only the upload could make the key busy.
    let answers = join_all(orders.iter_mut().map(async |orders| {
        let mut answers = Vec::new();
        for instance in 0..2 {
            let order = Order { instance, ..orders.draw() };
            let mut outcome = Outcome::Unavailable;
            while outcome == Outcome::Unavailable {
                outcome = site.buy(order).await;
            }
            answers.push((order.buyer, outcome));
        }
        answers
    }));
    let answers = timeout(LIMIT, answers).await.expect("all buyers are done").concat();

    let (buyers, outcomes): (Vec<_>, Vec<_>) = answers.into_iter().unzip();
    assert_all_served(&outcomes);
    site.shop.assert_books(buyers).await;
}

const BUY: &str = "/skus/{sku_id}/buy/{buyer}";

/// Each request repeats its path's parameters in the query, for the handlers that have no route.
#[derive(Deserialize)]
struct Form {
    sku_id: u64,
    buyer: u64,
}

async fn buy(State(shop): State<Instance>, Path((sku_id, buyer)): Path<(u64, u64)>, _note: Bytes) {
    shop.sell(sku_id, buyer).await;
}

async fn buy_by_query(State(shop): State<Instance>, Query(form): Query<Form>) {
    shop.sell(form.sku_id, form.buyer).await;
}

fn unlocked(shop: Instance) -> Router {
    Router::new().route(BUY, post(buy)).with_state(shop)
}

fn with_layer(shop: Instance) -> Router {
    let lock = LockLayer::new(&shop.locks, "stock:<sku_id>");
    unlocked(shop).layer(lock)
}

/// A shop whose instances serve HTTP.
struct Site {
    shop: Shop,
    addresses: [SocketAddr; 2],
}

impl Site {
    async fn open(app: impl Fn(Instance) -> Router) -> Self {
        let shop = Shop::open().await;
        let [first, second] = shop.instances.clone().map(app);
        Self { shop, addresses: [http::serve(first).await, http::serve(second).await] }
    }

    async fn rush(&self) -> Vec<Outcome> {
        let buy = async |order| self.buy(order).await;
        rush(&self.shop, buy, buy).await
    }

    async fn rush_with_hang_ups(&self) -> Vec<Outcome> {
        let hang_up = async |order| leave(&self.shop, order, self.buy(order)).await;
        rush(&self.shop, hang_up, async |order| self.buy(order).await).await
    }

    async fn buy(&self, order: Order) -> Outcome {
        self.buy_as(order, 1).await
    }

    /// Pads the SKU's id to so many `digits`. Dropping the future closes the connection.
    async fn buy_as(&self, order: Order, digits: usize) -> Outcome {
        let request = http::post(&target(order, digits));
        let answer = http::fetch(self.addresses[order.instance], request).await.unwrap();
        match answer.status.as_u16() {
            200 => Outcome::Sold,
            404 => Outcome::NotFound,
            423 => Outcome::Busy,
            503 => Outcome::Unavailable,
            _ => panic!("{answer:?}"),
        }
    }

    /// Sends a request up to the third byte of its body.
    async fn stall(&self, order: Order) -> TcpStream {
        let mut connection = TcpStream::connect(self.addresses[order.instance]).await.unwrap();
        let target = target(order, 1);
        let start =
            format!("POST {target} HTTP/1.1\r\nhost: shop\r\ncontent-length: 90\r\n\r\nfor");
        connection.write_all(start.as_bytes()).await.unwrap();
        connection
    }
}

fn target(Order { sku_id, buyer, .. }: Order, digits: usize) -> String {
    format!("/skus/{sku_id:0digits$}/buy/{buyer}?sku_id={sku_id}&buyer={buyer}")
}
