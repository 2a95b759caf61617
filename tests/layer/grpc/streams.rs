//! A gRPC stream whose lock ends gets a status, not a reset.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use distlock::LockClient;
use distlock::layer::{FinishLayer, Hold, LockLayer};
use distlock::settings::OnLost;
use futures_util::stream;
use http::HeaderMap;
use http_body_util::BodyExt;
use testkit::{Store, unique_key, woken_within};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Request, Result, Status, Streaming};
use tonic_prost::ProstCodec;
use tower::ServiceExt;

use crate::grpc::calls::reason;
use crate::kit::{self, LONG, connected, with_header};
use crate::shop::proto::Item;
use crate::shop::{Probe, TOKEN, serve_locked};

pub(crate) const ITEM: Item = Item { sku_id: 7, commit: false };

pub(crate) async fn channel(address: SocketAddr) -> Channel {
    Endpoint::new(format!("http://{address}")).unwrap().connect().await.unwrap()
}

/// An authenticated request of the tenant "north".
pub(crate) fn signed<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", TOKEN.parse().unwrap());
    request.metadata_mut().insert("x-tenant", "north".parse().unwrap());
    request
}

/// Begins a duplex call, and waits for its first reply. Dropping the sender ends the upload.
pub(crate) async fn import(
    address: SocketAddr,
) -> Result<(UnboundedSender<Item>, Streaming<Item>)> {
    let (mut client, (rows, stream)) = (Grpc::new(channel(address).await), unbounded_channel());
    let (path, codec) =
        ("/shop.Stock/Import".parse().unwrap(), ProstCodec::<Item, Item>::default());
    rows.send(ITEM).unwrap();
    client.ready().await.unwrap();
    let request = signed(UnboundedReceiverStream::new(stream));
    let mut replies = client.streaming(request, path, codec).await?.into_inner();
    assert_eq!(replies.message().await?, Some(ITEM));
    Ok((rows, replies))
}

fn lock(locks: &LockClient, key: &str) -> LockLayer {
    LockLayer::new(locks, key.to_owned()).hold(Hold::UntilBodyEnd)
}

/// The status with which a stream ends.
async fn status(replies: &mut Streaming<Item>) -> Status {
    woken_within(LONG, replies.message()).await.expect("the stream ends").unwrap_err()
}

#[track_caller]
fn assert_interrupted(status: &Status, code: Code, expected: &str) {
    assert_eq!(status.code(), code, "{status:?}");
    assert_eq!(reason(status), expected);
    assert_eq!(status.metadata().get("grpc-retry-pushback-ms").unwrap(), "-1");
}

#[tokio::test]
async fn lost_lock_ends_a_stream_with_aborted() {
    let (store, key) = (Store::redis(), unique_key("layer"));
    let lock = lock(&connected(&store).await, &key);
    let address = serve_locked(Server::builder(), &lock, Probe::Echo);
    let (_rows, mut replies) = import(address).await.unwrap();

    store.remove(&key).await;

    assert_interrupted(&status(&mut replies).await, Code::Aborted, "LOST");
}

#[tokio::test]
async fn strict_replaces_the_status_of_a_stream_that_ended_without_its_lock() {
    let (store, key) = (Store::redis(), unique_key("layer"));
    let lock = lock(&connected(&store).await, &key).strict().on_lost(OnLost::Signal);
    let address = serve_locked(Server::builder(), &lock, Probe::Echo);
    let (rows, mut replies) = import(address).await.unwrap();

    store.remove(&key).await;
    drop(rows);

    assert_interrupted(&status(&mut replies).await, Code::Aborted, "LOST_COMPLETED");
}

#[tokio::test]
async fn shutdown_ends_a_stream_with_unavailable() {
    let locks = LockClient::in_memory();
    let address = serve_locked(Server::builder(), &lock(&locks, "import"), Probe::Echo);
    let (_rows, mut replies) = import(address).await.unwrap();

    tokio::spawn(async move { locks.shutdown(Duration::ZERO).await });

    assert_interrupted(&status(&mut replies).await, Code::Aborted, "SHUT_DOWN");
}

#[tokio::test]
async fn interrupted_stream_fails_the_upload_that_a_task_reads() {
    type Mount = fn(Router, LockLayer) -> Router;
    let mounts: [Mount; 4] = [
        |app, lock| app.layer(lock),
        |app, lock| app.layer(lock).layer(FinishLayer::new()),
        |app, lock| app.layer(FinishLayer::new()).layer(lock),
        |app, lock| app.layer(lock.buffered().buffer_when(|_| false)),
    ];
    for mount in mounts {
        let (locks, (readers, mut reader)) = (LockClient::in_memory(), unbounded_channel());
        let method = move |mut upload: Body| async move {
            let first = upload.frame().await.unwrap().map(|row| row.into_data().unwrap());
            readers.send(tokio::spawn(upload.collect())).unwrap();
            let replies = stream::select(stream::iter([first]), stream::pending());
            ([("content-type", GRPC)], Body::from_stream(replies))
        };
        let app = Router::new().route("/shop.Stock/Import", post(method));
        let address = testkit::http::serve(mount(app, lock(&locks, "import"))).await;
        let (rows, mut replies) = import(address).await.unwrap();

        tokio::spawn(async move { locks.shutdown(Duration::ZERO).await });
        assert_eq!(status(&mut replies).await.code(), Code::Aborted);
        drop(rows);

        let upload = woken_within(LONG, reader.recv().await.unwrap()).await.expect("it ends");
        assert!(upload.unwrap().is_err());
    }
}

/// The trailers with which `max_hold` ends an endless response, or `None` if its body fails.
async fn trailers(lock: LockLayer, [asked, answered]: [&'static str; 2]) -> Option<HeaderMap> {
    let endless = move || async move {
        let body = Body::from_stream(stream::pending::<std::io::Result<String>>());
        ([("content-type", answered)], body)
    };
    let app: Router = Router::new().route("/", post(endless).route_layer(lock.max_hold(LONG)));
    let response = app.oneshot(with_header(kit::post("/"), "content-type", asked)).await.unwrap();
    let body = woken_within(2 * LONG, response.into_body().collect()).await.expect("it ends");
    Some(body.ok()?.trailers().unwrap().clone())
}

const GRPC: &str = "application/grpc";

#[tokio::test(start_paused = true)]
async fn max_hold_ends_a_stream_with_deadline_exceeded() {
    let trailers = trailers(lock(&LockClient::in_memory(), "import"), [GRPC; 2]).await.unwrap();

    let status = Status::from_header_map(&trailers).unwrap();
    assert_interrupted(&status, Code::Aborted, "HOLD_LIMIT");
    assert!(!trailers.contains_key("content-type"));
}

#[tokio::test(start_paused = true)]
async fn stream_is_cut_off_if_its_client_reads_no_trailers() {
    for types in [["application/grpc-web"; 2], [GRPC, "text/plain"], ["text/plain", GRPC]] {
        assert_eq!(trailers(lock(&LockClient::in_memory(), "import"), types).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn on_rejected_can_change_the_status_of_a_stream_but_not_remove_it() {
    for (header, code) in [("grpc-status", "9"), ("x-other", "10")] {
        let lock = lock(&LockClient::in_memory(), "import")
            .on_rejected(move |_| http::Response::builder().header(header, "9").body("").unwrap());

        assert_eq!(trailers(lock, [GRPC; 2]).await.unwrap()["grpc-status"], code);
    }
}
