//! The code of the manual's page on gRPC, as printed.

use std::fs;
use std::net::SocketAddr;

use distlock::layer::LockLayer;
use distlock::{LockClient, distributed_lock};
use testkit::{eventually, repository};
use tonic::client::Grpc;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Result, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_prost::ProstCodec;

use crate::grpc::calls::{connect, reason};
use crate::grpc::streams::{ITEM, channel, import, signed};
use crate::kit::hold;
use crate::shop::probe::listen;
use crate::shop::proto::Item;
use crate::shop::proto::stock_server::StockServer;
use crate::shop::{Instance, PATIENCE, Probe, serve_locked};
use crate::stock::{CountReply, CountRequest, DeductReply, DeductRequest, stock_server};

const COMMIT: Item = Item { sku_id: 0, commit: true };

pub(crate) async fn call(
    address: SocketAddr,
    method: &str,
    request: Request<Item>,
) -> Result<Item> {
    let mut client = Grpc::new(channel(address).await);
    client.ready().await.unwrap();
    let path = format!("/shop.Stock/{method}").parse().unwrap();
    client.unary(request, path, ProstCodec::<Item, Item>::default()).await.map(Response::into_inner)
}

async fn health(address: SocketAddr) -> ServingStatus {
    let mut client = HealthClient::new(channel(address).await);
    client.check(HealthCheckRequest::default()).await.unwrap().get_ref().status()
}

#[test]
fn page_shows_the_files_that_run() {
    let page = fs::read_to_string(repository().join("runtime/docs/grpc.md")).unwrap();
    let blocks: Vec<_> = testkit::code_blocks(&page).map(|(_, code)| code).collect();

    let files = [
        include_str!("../../recipes/printed/grpc_producer.rs"),
        include_str!("../../recipes/printed/grpc_keepalive.rs"),
        include_str!("../../recipes/printed/grpc_retries.json"),
        include_str!("../../recipes/printed/grpc_own_status.rs"),
    ];
    assert_eq!(blocks[3..], files);
    let server = include_str!("../../../examples/recipes/grpc_server.rs").replace("\n    ", "\n");
    for excerpt in &blocks[..3] {
        assert!(server.contains(excerpt), "the server lacks {excerpt}");
    }
    let recipes = fs::read_to_string(repository().join("examples/recipes/README.md")).unwrap();
    assert!(recipes.contains(include_str!("../../recipes/printed/shop.proto")));
}

#[tokio::test]
async fn keys_come_from_the_message_and_from_metadata() {
    let shop = Instance::start().await;
    shop.redis.run::<()>(&["SET", "stock:lock:8", "a rival", "EX", "600"]);

    call(shop.address, "Sell", signed(ITEM)).await.unwrap();
    let busy = call(shop.address, "Sell", signed(Item { sku_id: 8, ..ITEM })).await.unwrap_err();
    call(shop.address, "Audit", signed(ITEM)).await.unwrap();

    assert_eq!(reason(&busy), "BUSY");
    assert_eq!(shop.printed("auditing tenant:north"), 1);
}

#[tokio::test]
async fn health_checks_and_strangers_never_reach_the_lock() {
    let shop = Instance::start().await;

    // Without a tenant, the lock would answer `INVALID_ARGUMENT`.
    let stranger = call(shop.address, "Audit", Request::new(ITEM)).await.unwrap_err();

    assert_eq!(stranger.code(), Code::Unauthenticated);
    assert_eq!(health(shop.address).await, ServingStatus::Serving);
}

#[tokio::test]
async fn duplex_calls_for_one_key_exclude_each_other() {
    let shop = Instance::start().await;
    let (rows, mut replies) = import(shop.address).await.unwrap();

    assert_eq!(reason(&import(shop.address).await.unwrap_err()), "BUSY");

    rows.send(COMMIT).unwrap();
    assert_eq!(replies.message().await.unwrap(), None);
    assert_eq!(shop.printed("committed"), 1);
    import(shop.address).await.unwrap();
}

#[tokio::test]
async fn upload_whose_client_drops_its_sender_early_is_not_committed() {
    let shop = Instance::start().await;
    let (rows, mut replies) = import(shop.address).await.unwrap();

    // tonic sends a normal end of the stream, even if the task that owned the sender has failed.
    drop(rows);

    let status = replies.message().await.unwrap_err();
    assert_eq!(status.code(), Code::Aborted);
    assert_eq!(status.message(), "the upload ended without a commit message");
    assert_eq!(shop.printed("committed"), 0);
    eventually("the lock is free", PATIENCE, async || !shop.is_locked("tenant:north")).await;
}

#[tokio::test]
async fn producer_stops_with_its_lock() {
    let mut shop = Instance::start().await;
    let (rows, mut replies) = import(shop.address).await.unwrap();

    shop.redis.run::<()>(&["DEL", "tenant:north"]);

    assert_eq!(reason(&replies.message().await.unwrap_err()), "LOST");
    drop((rows, replies));
    shop.terminate();
    assert!(shop.exit().await);
    assert_eq!(shop.printed("committed"), 0);
}

#[tokio::test]
async fn stream_that_is_open_at_sigterm_completes() {
    let mut shop = Instance::start().await;
    let (rows, mut replies) = import(shop.address).await.unwrap();
    let socket = tokio::net::TcpStream::connect(shop.address).await.unwrap();
    let (_idle, mut connection) = h2::client::handshake(socket).await.unwrap();
    let mut pings = connection.ping_pong().unwrap();
    let connection = tokio::spawn(connection);
    pings.ping(h2::Ping::opaque()).await.unwrap();

    shop.terminate();

    eventually("idle connections are closed", PATIENCE, async || connection.is_finished()).await;
    assert!(shop.is_locked("tenant:north"));
    rows.send(COMMIT).unwrap();
    drop(rows);
    assert_eq!(replies.message().await.unwrap(), None);
    assert!(shop.exit().await);
    assert_eq!((shop.printed("committed"), shop.is_locked("tenant:north")), (1, false));
}

#[tokio::test]
async fn layer_around_a_whole_server_locks_only_the_method_that_it_names() {
    let (locks, (address, incoming)) = (LockClient::in_memory(), listen());
    let lock = LockLayer::new(&locks, "tenant:<header:x-tenant>").max_waiters(0);
    let mut server = Server::builder()
        .layer(lock.when(|call| call.uri().path() == "/shop.Stock/Audit").buffered());
    let router = server.add_service(tonic_health::server::health_reporter().1);
    let router = router.add_service(StockServer::new(Probe::Echo));
    tokio::spawn(async move { router.serve_with_incoming(incoming).await });
    let _held = hold(&locks, "tenant:north").await;

    assert_eq!(reason(&call(address, "Audit", signed(ITEM)).await.unwrap_err()), "QUEUE_FULL");
    assert_eq!(health(address).await, ServingStatus::Serving);
    // Reflection is such a duplex call.
    import(address).await.unwrap();
    let unknown = call(address, "Unknown", signed(ITEM)).await.unwrap_err();
    assert_eq!(unknown.code(), Code::Unimplemented);
}

#[tokio::test]
async fn layer_sends_its_own_status_only_for_a_busy_lock() {
    let locks = LockClient::in_memory();
    let lock = LockLayer::new(&locks, "tenant:<header:x-tenant>").max_waiters(0);
    let lock = include!("../../recipes/printed/grpc_own_status.rs");
    let address = serve_locked(Server::builder(), &lock, Probe::Echo);
    let _held = hold(&locks, "tenant:north").await;

    let busy = call(address, "Audit", signed(ITEM)).await.unwrap_err();
    let invalid = call(address, "Audit", Request::new(ITEM)).await.unwrap_err();

    assert_eq!((busy.code(), busy.message()), (Code::Aborted, "System busy"));
    assert_eq!(reason(&invalid), "INVALID_KEY");
}

#[tokio::test]
async fn attribute_sends_its_own_status_for_a_busy_lock() {
    struct Shop(LockClient);

    #[tonic::async_trait]
    impl stock_server::Stock for Shop {
        #[distributed_lock(key = "stock", client = self.0, wait = "0s", if_busy = Err(Status::aborted("System busy")))]
        async fn deduct(&self, _: Request<DeductRequest>) -> Result<Response<DeductReply>> {
            Ok(Response::new(DeductReply::default()))
        }

        async fn count(&self, _: Request<CountRequest>) -> Result<Response<CountReply>> {
            Err(Status::unimplemented("count"))
        }
    }
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "stock").await;
    let (address, incoming) = listen();
    let router = Server::builder().add_service(stock_server::StockServer::new(Shop(locks)));
    tokio::spawn(async move { router.serve_with_incoming(incoming).await });

    let busy = connect(address).await.deduct(DeductRequest::default()).await.unwrap_err();

    assert_eq!((busy.code(), busy.message()), (Code::Aborted, "System busy"));
}
