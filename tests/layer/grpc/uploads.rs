//! Beneath a `LockLayer` or `FinishLayer`, a method never takes a part of a client's stream for the whole.

use std::net::SocketAddr;

use axum::body::Body;
use bytes::Bytes;
use distlock::LockClient;
use distlock::layer::{FinishLayer, LockLayer};
use futures_util::{FutureExt, stream};
use h2::Reason;
use http::Request;
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tonic::Code;
use tonic::service::{LayerExt, Routes};
use tonic::transport::Server;
use tower::{Layer, ServiceExt};
use tower_http::limit::RequestBodyLimitLayer;

use crate::kit::{Door, ask, grpc, hold};
use crate::shop::probe::listen;
use crate::shop::proto::stock_server::StockServer;
use crate::shop::{Probe, Seen, serve_locked};

const IMPORT: &str = "http://localhost/shop.Stock/Import";

/// An empty message, with its length prefix.
const ROW: Bytes = Bytes::from_static(&[0; 5]);

fn lock() -> LockLayer {
    LockLayer::new(&LockClient::in_memory(), "import")
}

/// Ends an upload after three rows in each way, and checks what the method reads next.
async fn only_a_complete_upload_ends(address: SocketAddr, mut seen: UnboundedReceiver<Seen>) {
    let socket = TcpStream::connect(address).await.unwrap();
    let (client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let mut ends = Vec::new();
    for reset in [None, Some(Reason::CANCEL), Some(Reason::NO_ERROR)] {
        let mut client = client.clone().ready().await.unwrap();
        let (_response, mut rows) = client.send_request(grpc(IMPORT).map(drop), false).unwrap();
        for _ in 0..3 {
            rows.send_data(ROW, false).unwrap();
            assert_eq!(seen.recv().await, Some(Seen::Row));
        }
        match reset {
            Some(reason) => rows.send_reset(reason),
            None => rows.send_data(Bytes::new(), true).unwrap(),
        }
        ends.push(seen.recv().await.unwrap());
    }
    assert_eq!(ends, [Seen::End, Seen::Error(Code::Aborted), Seen::Error(Code::Aborted)]);
}

#[tokio::test]
async fn cancelled_upload_fails_in_a_server_of_tonic() {
    let (probe, seen) = Probe::upload();

    only_a_complete_upload_ends(serve_locked(Server::builder(), &lock(), probe), seen).await;
}

#[tokio::test]
async fn cancelled_upload_fails_under_a_bare_lock_layer() {
    let ((probe, seen), (address, incoming)) = (Probe::upload(), listen());
    let router = Server::builder().add_service(lock().named_layer(StockServer::new(probe)));
    tokio::spawn(router.serve_with_incoming(incoming));

    only_a_complete_upload_ends(address, seen).await;
}

#[tokio::test]
async fn cancelled_upload_fails_in_a_router_of_axum() {
    let (probe, seen) = Probe::upload();
    let routes = Routes::new(StockServer::new(probe)).into_axum_router();
    let app = routes.layer(FinishLayer::new()).layer(lock());

    only_a_complete_upload_ends(testkit::http::serve(app).await, seen).await;
}

#[tokio::test]
async fn cancelled_upload_fails_in_a_named_layer_whatever_body_the_server_has() {
    let ((probe, seen), (address, incoming)) = (Probe::upload(), listen());
    let service = FinishLayer::new().named_layer(lock().named_layer(StockServer::new(probe)));
    let router = Server::builder().layer(RequestBodyLimitLayer::new(1024)).add_service(service);
    tokio::spawn(async move { router.serve_with_incoming(incoming).await });

    only_a_complete_upload_ends(address, seen).await;
}

#[tokio::test]
async fn cancelled_upload_fails_behind_a_body_limit() {
    let limited = || Server::builder().layer(RequestBodyLimitLayer::new(1024));

    let ((probe, seen), (address, incoming)) = (Probe::upload(), listen());
    let router = limited().layer(lock()).add_service(StockServer::new(probe));
    tokio::spawn(async move { router.serve_with_incoming(incoming).await });
    only_a_complete_upload_ends(address, seen).await;

    let ((probe, seen), (address, incoming)) = (Probe::upload(), listen());
    let router = limited().layer(FinishLayer::new()).add_service(StockServer::new(probe));
    tokio::spawn(async move { router.serve_with_incoming(incoming).await });
    only_a_complete_upload_ends(address, seen).await;
}

#[tokio::test]
async fn body_that_does_not_announce_its_end_is_complete_while_the_client_waits() {
    let (probe, mut seen) = Probe::upload();
    let service = FinishLayer::new().layer(lock().layer(StockServer::new(probe)));
    let body = Body::from_stream(stream::iter([std::io::Result::Ok(ROW)]));

    ask(&service, grpc(IMPORT).map(|_| body)).await;

    assert_eq!([seen.recv().await, seen.recv().await], [Some(Seen::Row), Some(Seen::End)]);
}

#[tokio::test(start_paused = true)]
async fn complete_upload_can_be_read_after_its_client_has_left() {
    let (locks, door) = (LockClient::in_memory(), Door::closed());
    let (probe, mut seen) = Probe::upload();
    let (stock, gate) = (StockServer::new(probe), door.clone());
    let slow = tower::service_fn(move |request: Request<Body>| {
        let (locks, gate, call) = (locks.clone(), gate.clone(), stock.clone().oneshot(request));
        let begin = async move { (hold(&locks, "import").await, gate.pass().await) };
        begin.then(|_| call)
    });
    let call = FinishLayer::new().layer(slow).oneshot(grpc(IMPORT).map(|_| Body::from(ROW)));
    tokio::select! {
        _ = call => panic!("the door is closed"),
        () = door.wait_for_entry(1) => {}
    }

    door.let_in(1);

    assert_eq!([seen.recv().await, seen.recv().await], [Some(Seen::Row), Some(Seen::End)]);
}
