//! `FinishLayer` around a router or a server: it covers the locks that are taken beneath it.

use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::post as on_post;
use distlock::layer::{FinishLayer, Hold, LockLayer};
use distlock::{LockClient, LockError, LockKey, LockRequest, distributed_lock};
use http::StatusCode;
use testkit::http::{Connection, Version, serve};
use testkit::{Store, eventually, on_basic_stores, unique_key};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use tower::ServiceBuilder;
use tower::util::MapFutureLayer;
use tower_http::timeout::TimeoutLayer;

use crate::kit::{Answer, Door, LONG, SOON, ask, freed, hold, patient, post};
use crate::stock::stock_client::StockClient;
use crate::stock::stock_server::{Stock, StockServer};
use crate::stock::{CountReply, CountRequest, DeductReply, DeductRequest};

#[derive(Clone)]
struct Shop {
    locks: LockClient,
    key: String,
    /// Stands under the lock.
    sale: Door,
    /// Stands after the release.
    receipt: Door,
    /// Counts the calls that the server has given up, or that have ended.
    calls: Door,
}

impl Shop {
    fn new(store: &Store) -> Self {
        let locks = patient(store).wait(LONG).build().unwrap();
        let (sale, receipt, calls) = (Door::closed(), Door::closed(), Door::closed());
        Self { locks, key: unique_key("finish"), sale, receipt, calls }
    }

    fn key(&self) -> LockKey {
        LockKey::literal(self.key.clone())
    }

    fn request(&self) -> LockRequest {
        self.locks.lock(self.key())
    }

    /// Has a route for each of [`WAYS`].
    fn routes(&self) -> Router {
        let layer = LockLayer::new(&self.locks, self.key.clone());
        let sale = on_post(async |State(shop): State<Self>| shop.sale.pass().await);
        Router::new()
            .route("/attribute", on_post(by_attribute))
            .route("/run", on_post(by_run))
            .route("/guard", on_post(by_guard))
            .route("/layer", sale.clone().route_layer(layer.clone()))
            .route(
                "/layer-to-the-end",
                sale.clone().route_layer(layer.clone().hold(Hold::UntilBodyEnd)),
            )
            .route("/layer-and-finish", sale.route_layer(FinishLayer::new()).route_layer(layer))
            .with_state(self.clone())
    }

    fn app(&self) -> Router {
        self.routes().layer(FinishLayer::new())
    }

    fn ask(&self, path: &'static str) -> JoinHandle<Answer> {
        let app = self.app();
        tokio::spawn(async move { ask(&app, post(path)).await })
    }

    /// Awaits `call` while it stands at the door `calls`, so that a test sees the server drop it.
    fn watched<F: Future>(&self, call: F) -> impl Future<Output = F::Output> + use<F> {
        let calls = self.calls.clone();
        async move {
            tokio::select! {
                () = calls.pass() => unreachable!("this door stays closed"),
                outcome = call => outcome,
            }
        }
    }

    async fn server_gives_up(&self) {
        eventually("the server drops the call", SOON, async || self.calls.inside() == 0).await;
    }

    /// Checks that the sale is still under way and locked, and lets it end.
    async fn sale_ends_under_its_lock(&self, store: &Store, way: &str) {
        assert_eq!(self.sale.inside(), 1, "{way}");
        assert!(store.owner_of(&self.key).await.is_some(), "{way}");
        self.sale.let_in(1);
        eventually(way, SOON, async || self.sale.finished() == 1).await;
        freed(store, &self.key).await;
    }

    fn waiting(&self) -> usize {
        self.locks.stats().locks.iter().map(|lock| lock.waiting).sum()
    }

    fn dropped_bodies(&self) -> u64 {
        self.locks.stats().locks.iter().map(|lock| lock.dropped_bodies).sum()
    }
}

const WAYS: [&str; 6] =
    ["/attribute", "/run", "/guard", "/layer", "/layer-to-the-end", "/layer-and-finish"];

/// Borrows its argument, so it could not be spawned by itself.
#[distributed_lock(key = shop.key(), client = shop.locks)]
async fn deduct(shop: &Shop) -> Result<(), LockError> {
    shop.sale.pass().await;
    Ok(())
}

async fn by_attribute(State(shop): State<Shop>) -> Result<(), LockError> {
    deduct(&shop).await?;
    shop.receipt.pass().await;
    Ok(())
}

async fn by_run(State(shop): State<Shop>) -> Result<(), LockError> {
    shop.request().run(|_| shop.sale.pass()).await
}

async fn by_guard(State(shop): State<Shop>) -> Result<(), LockError> {
    let guard = shop.request().acquire().await?;
    shop.sale.pass().await;
    guard.release().await
}

async fn leave(asked: JoinHandle<Answer>) {
    asked.abort();
    assert!(asked.await.is_err());
}

on_basic_stores! {
    async fn handler_that_has_got_a_lock_in_any_way_runs_to_its_end(store: Store) {
        for way in WAYS {
            let shop = Shop::new(&store);
            let asked = shop.ask(way);
            shop.sale.wait_for_entry(1).await;

            leave(asked).await;

            shop.sale_ends_under_its_lock(&store, way).await;
            assert_eq!(shop.dropped_bodies(), 0, "{way}");
        }
    }
}

on_basic_stores! {
    async fn handler_that_only_waits_is_cancelled(store: Store) {
        for way in WAYS {
            let shop = Shop::new(&store);
            let _held = hold(&store.client(), &shop.key).await;
            let asked = shop.ask(way);
            eventually(way, SOON, async || shop.waiting() == 1).await;

            leave(asked).await;

            assert_eq!((shop.waiting(), shop.sale.entered()), (0, 0), "{way}");
        }
    }
}

on_basic_stores! {
    async fn handler_runs_on_past_the_release(store: Store) {
        let shop = Shop::new(&store);
        shop.sale.let_in(1);
        let asked = shop.ask("/attribute");
        shop.receipt.wait_for_entry(1).await;
        assert_eq!(store.owner_of(&shop.key).await, None);

        leave(asked).await;

        shop.receipt.let_in(1);
        eventually("the receipt is sent", SOON, async || shop.receipt.finished() == 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_layer_a_locked_function_is_dropped_and_counted() {
    // A guard cannot tell a drop half-way from its usual end, and a `LockLayer` drops no handler.
    for (way, counted) in WAYS.into_iter().zip([1, 1, 0, 0, 0, 0]) {
        let shop = Shop::new(&Store::memory());
        let app = shop.routes();
        let asked = tokio::spawn(async move { ask(&app, post(way)).await });
        shop.sale.wait_for_entry(1).await;

        leave(asked).await;

        assert_eq!(shop.sale.inside(), usize::from(way.starts_with("/layer")), "{way}");
        assert_eq!(shop.dropped_bodies(), counted, "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_outside_answers_and_lets_the_handler_end() {
    let store = Store::memory();
    for way in WAYS {
        let shop = Shop::new(&store);
        let app =
            shop.app().layer(TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, SOON));

        assert_eq!(ask(&app, post(way)).await.status, StatusCode::GATEWAY_TIMEOUT);

        shop.sale_ends_under_its_lock(&store, way).await;
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_beneath_still_drops_the_locked_function_and_is_counted() {
    let shop = Shop::new(&Store::memory());
    let timeout = TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, SOON);
    let app = shop.routes().layer(timeout).layer(FinishLayer::new());

    assert_eq!(ask(&app, post("/attribute")).await.status, StatusCode::GATEWAY_TIMEOUT);

    assert_eq!((shop.sale.inside(), shop.dropped_bodies()), (0, 1));
}

/// The inner lock is released half-way through the handler, and the route's only at its end.
#[tokio::test(start_paused = true)]
async fn inside_a_lock_layer_that_lock_lasts_as_long_as_the_handler() {
    let store = Store::memory();
    let shop = Shop::new(&store);
    let app = shop.app().route_layer(LockLayer::new(&shop.locks, "route"));
    let asked = tokio::spawn(async move { ask(&app, post("/attribute")).await });
    shop.sale.wait_for_entry(1).await;

    leave(asked).await;

    shop.sale_ends_under_its_lock(&store, "/attribute").await;
    shop.receipt.wait_for_entry(1).await;
    assert!(store.owner_of("route").await.is_some());
    shop.receipt.let_in(1);
    freed(&store, "route").await;
    assert_eq!((shop.receipt.finished(), shop.dropped_bodies()), (1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_hangs_up_on_a_real_socket_leaves_the_sale_alone() {
    let store = Store::redis();
    for version in [Version::Http1, Version::Http2] {
        let shop = Shop::new(&store);
        let watcher = shop.clone();
        let app = shop.app().layer(MapFutureLayer::new(move |call| watcher.watched(call)));
        let mut connection = Connection::open(serve(app).await, version).await;
        let asked =
            tokio::spawn(async move { connection.send(post("/attribute")).await.map(drop) });
        shop.sale.wait_for_entry(1).await;
        shop.calls.wait_for_entry(1).await;

        asked.abort();

        shop.server_gives_up().await;
        shop.sale_ends_under_its_lock(&store, &format!("{version:?}")).await;
    }
}

#[tonic::async_trait]
impl Stock for Shop {
    async fn deduct(&self, _: Request<DeductRequest>) -> Result<Response<DeductReply>, Status> {
        deduct(self).await?;
        Ok(Response::new(DeductReply { deducted: true, left: 0 }))
    }

    async fn count(&self, _: Request<CountRequest>) -> Result<Response<CountReply>, Status> {
        Err(Status::unimplemented("no test counts"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_call_that_is_cancelled_or_past_its_deadline_leaves_the_sale_alone() {
    let store = Store::redis();
    for way in ["cancelled", "deadline"] {
        let shop = Shop::new(&store);
        let watcher = shop.clone();
        let layers = ServiceBuilder::new().map_future(move |call| watcher.watched(call));
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mut server = Server::builder().layer(layers.layer(FinishLayer::new()));
        let router = server.add_service(StockServer::new(shop.clone()));
        tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
        let mut client = StockClient::connect(url).await.unwrap();
        shop.request().run(async |_| ()).await.expect("connected before the deadline counts");
        let mut request = Request::new(DeductRequest { sku_id: 7, quantity: 1 });
        if way == "deadline" {
            request.set_timeout(Duration::from_secs(3));
        }
        let asked = tokio::spawn(async move { client.deduct(request).await });
        shop.sale.wait_for_entry(1).await;
        shop.calls.wait_for_entry(1).await;

        if way == "cancelled" {
            asked.abort();
        } else {
            asked.await.unwrap().unwrap_err();
        }

        shop.server_gives_up().await;
        shop.sale_ends_under_its_lock(&store, way).await;
    }
}
